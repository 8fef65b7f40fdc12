"""An audit reports exactly what a manifest or a trace module fails to check."""

import json
import shutil
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import pytest
from typer.testing import CliRunner

from checker.cli.main import app
from checker.errors import CannotCheck
from checker.replay.variation.changes import Changes, Event, Sampling, Variant
from checker.replay.variation.engine import Engine, Result
from checker.tests.conftest import LockRun

EXAMPLE: Final = Path(__file__).parents[2] / "examples/trace-module"
SPEC: Final = r"""---- MODULE Vote ----
EXTENDS Integers
VARIABLES ready, total
Init == ready = {} /\ total = 0
Prepare(n, count) == n \notin ready /\ ready' = ready \cup {n} /\ total' = count
Enter(members) ==
    /\ members \subseteq ready
    /\ \/ 1 \in members
       \/ /\ total > 8
          /\ total < 9
    /\ UNCHANGED <<ready, total>>
Reset == ready' = {} /\ total' = 0
Next == Reset \/ (\E n, count \in 1..3 : Prepare(n, count)) \/ \E members \in SUBSET ready : Enter(members)
Spec == Init /\ [][Next]_<<ready, total>>
Counted == ready = 1..total
===="""
MANIFEST: Final = r"""name = "vote"
log = { event = "event" }
spec = { module = "Vote", invariants = ["Counted"] }
domain.members = { type = "value", sets = true }
event.Enter = { action = "Enter(e.members)", fields = { members = "members" } }
event.Clear = { action = "Reset" }
[event.Prepare]
action = ["Prepare(e.n, e.count)", 'e.small \in 1..3', '[i \in {e.n} |-> TRUE][e.index]']
fields = { n = "value", count = "value", small = "value", index = "value" }
"""


def gaps(*words: object) -> set[str]:
    done = CliRunner().invoke(app, ["audit", *map(str, words)])
    assert done.exit_code == 1 and "could not check" not in done.output, done.output
    return {line.split('"')[1] for line in done.stdout.splitlines() if line.startswith("gap: ")}


@pytest.mark.deep
def test_a_generated_manifest_is_audited_through_errors_and_violated_invariants(tmp_path: Path) -> None:
    """Only an invariant checks `count`, and only an error of TLC checks `index`."""
    prepared = [{"event": "Prepare", **dict.fromkeys(("n", "count", "small", "index", "time"), n)} for n in (1, 2, 3)]
    log = "\n".join(map(json.dumps, [*prepared, {"event": "Enter", "members": [1, 2, 3]}]))
    for name, text in {"Vote.tla": SPEC, "vote.toml": MANIFEST, "log.ndjson": log}.items():
        (tmp_path / name).write_text(text + "\n")
    assert gaps(tmp_path / "log.ndjson", "--manifest", tmp_path / "vote.toml", "--out", tmp_path / "out") == {
        *("field Prepare.time", "range Prepare.small", "member Enter.members", "drop Enter", "repeat Enter"),
        *("unseen Clear", "action Reset", r"guard Enter: /\ total > 8 /\ total < 9"),
    }


@pytest.mark.deep
def test_a_consequent_counts_as_exercised_only_once_its_premise_has_held(lock: LockRun) -> None:
    module = lock.manifest.with_name("Lock.tla")
    module.write_text(module.read_text().replace("held <=> holder = n", "held => holder = n"))
    lock.turns(1)  # the node that looks does not hold the lock
    assert "guard Look: holder = n" in gaps(lock.write(), "--manifest", lock.manifest)
    taken = lock.add("a", "Take", "door", "a.1.4", fence=25, was_fence=15, mode="hasty")
    lock.add("a", "Look", "door", taken, fence=25, held=True)
    assert "guard Look: holder = n" not in gaps(lock.write(), "--manifest", lock.manifest)


@pytest.mark.deep
def test_a_refused_run_is_not_audited(lock: LockRun) -> None:
    lock.turns(1, step=-1)
    done = CliRunner().invoke(app, ["audit", str(lock.write()), "--manifest", str(lock.manifest)])
    assert done.exit_code == 2 and "needs logs that are accepted" in done.stdout


@dataclass
class Scripted:
    """A subject whose results come from a function."""

    result: Callable[[Variant], Result | str]
    changes = Changes([[Event("Add", {"n": n}, n) for n in range(9)]], Sampling(sites=2, following=2))

    def replay(self, variants: Iterator[Variant]) -> Iterator[tuple[Variant, Result | str]]:
        return ((each, self.result(each)) for each in variants)


def failing(variant: Variant) -> Result:
    raise CannotCheck("out of time")


@pytest.mark.parametrize("result", [failing, lambda _: "out of time", lambda _: Result.REFUSED])
def test_neither_a_failure_nor_the_refusal_of_every_trace_counts_as_a_check(
    result: Callable[[Variant], Result],
) -> None:
    engine = Engine()
    engine.run(Scripted(result))
    assert engine.findings().undecided.keys() == {"field Add.n", "drop Add", "repeat Add", "swap Add"}
    assert engine.findings().check({}).status == "unchecked"


def module_gaps(folder: Path) -> set[str]:
    return gaps(folder / "good.ndjson", "--trace-module", folder / "Trace.tla", "--waivers", folder / "waivers.toml")


@pytest.mark.deep
def test_an_audit_reports_exactly_the_gaps_without_a_waiver() -> None:
    assert module_gaps(EXAMPLE) == {"field Serve.number", "action Reset", "step Skip"}


@pytest.mark.deep
def test_an_audit_finds_an_ignored_kind_of_event_and_a_wrong_start(tmp_path: Path) -> None:
    shutil.copytree(EXAMPLE, tmp_path, dirs_exist_ok=True)
    text = (
        (EXAMPLE / "Trace.tla")
        .read_text()
        .replace(r"drawn' = drawn + 1 /\ served' = served + 1 /\ UNCHANGED ticket", "UNCHANGED vars")
    )
    (tmp_path / "Trace.tla").write_text(
        text.replace("Init", r"drawn = 1 /\ served = 1 /\ ticket = [c \in Client |-> 0]")
    )
    assert module_gaps(tmp_path) == {"field Serve.number", "action Reset", "event Skip", "init"}
