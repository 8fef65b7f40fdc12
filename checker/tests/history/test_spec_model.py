"""A TLA+ spec checks a history as the built-in model of the same object does."""

import random
from pathlib import Path
from typing import Any

import pytest

from checker.errors import CannotCheck
from checker.history import check_history, find_model
from checker.operations import History, Operation, Outcome, write_history
from checker.verify import Options, verify

CELL = r"""---- MODULE Cell ----
CONSTANTS Value, Nil
VARIABLE value
Init == value = Nil
Write(v) == value' = v
Cas(old, new) == value = old /\ value' = new
Next == \E v \in Value : Write(v)
====
"""
MANIFEST = """name = "Cell"
split_by = "key"
vary_fields = false
log = { format = "history" }
spec = { module = "Cell", constants = { Value = "0..9", Nil = "TraceNull" } }
[event]
write = { action = "Write(e.argument)", fields = { argument = "value" } }
cas = { action = "Cas(e.argument[1], e.argument[2])", fields = { argument = "value" } }
read = { action = ["e.result = value", "UNCHANGED value"], fields = { result = { optional = true } } }
"""


@pytest.fixture
def manifest(tmp_path: Path) -> Path:
    (tmp_path / "Cell.tla").write_text(CELL)
    (tmp_path / "cell.toml").write_text(MANIFEST)
    return tmp_path / "cell.toml"


def operations(rng: random.Random, key: str) -> list[Operation]:
    """Return a few overlapping operations of a register, whose reads are sometimes stale."""
    made, values = [], list[int | None]([None])
    for number in range(8):
        function, new = rng.choice(["write", "cas", "read", "read"]), rng.randrange(4)
        outcome: Outcome = rng.choice(["ok", "ok", "ok", "ok", "unknown", "failed"])
        seen = values[-1] if rng.random() < 0.8 else rng.choice(values)
        argument = {"write": new, "cas": [seen, new], "read": None}[function]
        result = {"write": None, "cas": True, "read": seen}[function] if outcome == "ok" else None
        if function != "read" and (outcome == "ok" or (outcome == "unknown" and rng.random() < 0.5)):
            values.append(new)
        name, at = f"{key}-{number}", 10 * number + 20
        times: dict[str, Any] = {"invoke_us": at - rng.randrange(1, 14), "return_us": at + rng.randrange(1, 14)}
        made.append(
            Operation(
                id=name,
                client=name,
                key=key,
                function=function,
                argument=argument,
                result=result,
                outcome=outcome,
                **times,
            )
        )
    return made


@pytest.mark.deep
def test_a_spec_refuses_the_same_keys_as_the_built_in_register(manifest: Path) -> None:
    rng = random.Random(1)
    history = History([each for key in range(200) for each in operations(rng, str(key))])
    expected = {
        key for key, status in check_history(find_model("cas-register"), history).keys.items() if status == "refused"
    }
    write_history(history, file := manifest.with_name("history.ndjson"))
    verdict = verify(file, Options(manifest, jvms=1, is_brief=True))
    assert verdict.reasons == [] and 20 < len(expected) < 150
    assert {each.key for each in verdict.anomalies} == expected


@pytest.mark.deep
@pytest.mark.parametrize(("second", "status"), [(2, "accepted"), (1, "refused")])
def test_a_manifest_serves_as_a_model(manifest: Path, second: int, status: str) -> None:
    calls = [
        ("write", 1, None, 0, 5),
        ("write", 2, None, 10, 90),
        ("read", None, 2, 20, 30),
        ("read", None, second, 40, 50),
    ]
    history = History(
        [
            Operation(
                id=7 + n,
                client=f"c{n}",
                key="k",
                function=f,
                argument=a,
                result=r,
                outcome="ok",
                invoke_us=i,
                return_us=e,
            )
            for n, (f, a, r, i, e) in enumerate(calls)
        ]
    )
    check = check_history(find_model(str(manifest)), history, deadline_s=120)
    assert (check.status, check.reasons) == (status, [])
    for anomaly in check.anomalies:
        assert anomaly.explanation.startswith("k: read #10,") and {8, 10} <= {each.id for each in anomaly.witness}


def test_a_manifest_for_other_logs_is_no_model(manifest: Path) -> None:
    manifest.write_text(MANIFEST.replace('format = "history"', ""))
    with pytest.raises(CannotCheck, match='set format = "history"'):
        find_model(str(manifest))
    manifest.write_text(f'history = "cell.toml"\n{MANIFEST}')
    with pytest.raises(CannotCheck, match="checks the history itself"):
        find_model(str(manifest))
