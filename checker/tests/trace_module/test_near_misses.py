"""A slip between a log, a trace module and the configurations does not leave something unchecked in silence."""

import shutil
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from checker.errors import CannotCheck
from checker.tests.trace_module.test_trace_module import EXAMPLE, check, draw
from checker.trace_module.near_misses import require_whole_runs, similar

SKIPS = r"""(l <= Len(Log) /\ line.event \notin {"Draw", "Serve"} /\ l' = l + 1 /\ UNCHANGED vars)]"""
OPTIONAL = r"""("num" \in DOMAIN line => drawn' = line.num)"""


@pytest.mark.parametrize("name", ["serve", "SERVE_", "Served", "Sevre", "Sarve"])
def test_a_slip_is_similar(name: str) -> None:
    assert similar(name, ["Draw", "Serve"]) == "Serve"


@pytest.mark.parametrize(
    ("name", "other"), [("Unlock", "Lock"), ("Phase1", "Phase2"), ("SendVote", "SendVoteReply"), ("Get", "Got")]
)
def test_a_related_name_is_not_similar(name: str, other: str) -> None:
    assert similar(name, [other]) is None


@pytest.mark.deep
@pytest.mark.parametrize(
    ("file", "old", "new", "record", "name"),
    [
        ("Trace.tla", "", "", {"Event": "Serve", "client": "b"}, "Event"),
        ("Trace.tla", "TraceSkip]", SKIPS, {"event": "serve", "client": "b"}, "serve"),
        ("Trace.tla", "drawn' = line.number", OPTIONAL, draw("b", 1), "number"),
        ("Trace.cfg", "INVARIANT ShortQueue", "", draw("b", 2), "ShortQueue"),
    ],
)
def test_a_near_miss_gives_no_verdict_unless_it_is_intended(
    tmp_path: Path, file: str, old: str, new: str, record: Any, name: str
) -> None:
    shutil.copytree(EXAMPLE, tmp_path, dirs_exist_ok=True)
    (tmp_path / "Tickets.cfg").write_text("SPECIFICATION Spec INVARIANT ShortQueue")
    (tmp_path / file).write_text((EXAMPLE / file).read_text().replace(old, new))
    log, config = [{"level": "info"}, draw("a", 1), record], tmp_path / "Trace.cfg"
    comment = check(tmp_path, tmp_path / "Trace.tla", log).reasons[0].rpartition("file: ")[2]
    assert comment == f"\\* intended: {name}"
    config.write_text(f"{config.read_text()}\n{comment}\n")
    assert check(tmp_path, tmp_path / "Trace.tla", log).status == "accepted"


@pytest.mark.deep
def test_a_configuration_of_the_spec_itself_is_named_as_the_cause(tmp_path: Path) -> None:
    (config := tmp_path / "Other.cfg").write_text('SPECIFICATION Spec CONSTANT Client = {"a"}')
    assert "never reads the log" in check(tmp_path, EXAMPLE / "Trace.tla", [draw("a", 1)], config=config).reasons[0]


def test_the_logs_of_single_nodes_are_not_whole_runs() -> None:
    module, of_a, of_b = cast(Any, SimpleNamespace(intended=frozenset())), [{"node": "a"}], [{"node": "b"}]
    for logs in ([of_a], [of_a, of_a], [of_a + of_b, of_b], [[*of_a, {"x": 1}], [*of_b, {"x": 1}]]):
        require_whole_runs(module, logs)
    with pytest.raises(CannotCheck, match="merge the nodes' logs"):
        require_whole_runs(module, [of_a, of_b])
