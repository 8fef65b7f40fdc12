"""What traces record about a lost disk is checked: any false record is refused.

Each lie is one change to the traces of a simulated run in which a node loses its disk and comes back.
"""

import json
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from checker.tests.access import refusals_of
from checker.verdict import Verdict
from checker.verify import Options, verify
from integration.traces.recombination import OF_A_LOST_DISK
from tracegen.amberio.cluster.checking import check_run
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.targets.simulator import simulate
from tracegen.core.run_paths import RunPaths

pytestmark = pytest.mark.gate

SCENARIO = """
name = "lost"
group = "test"
description = "A disk is lost."
duration_s = 2.5
[cluster]
nodes = {nodes}
[workload]
keys = 40
think_ms = 60
mix = {{ put = 50, get = 50 }}
sizes = [{{ weight = 1, min_bytes = 1, max_bytes = 20 }}]
[[faults]]
nemesis = "disk_lost"
target = "n2"
at_s = 0.8
for_s = 0.4
"""
Line = dict[str, Any]
Traces = dict[Path, list[Line]]


def run_of(nodes: int, folder: Path) -> Path:
    """Simulate a disk loss in a cluster of the given size, assert that the run passes, and return its directory."""
    file = folder / "lost.toml"
    file.write_text(SCENARIO.format(nodes=nodes))
    run_paths = RunPaths(folder / "run")
    simulate(scenarios.find(str(file)), 1, run_paths)
    assert check_run(run_paths)[0].anomalies == []
    return run_paths.root


@pytest.fixture(scope="module")
def baseline(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return run_of(3, tmp_path_factory.mktemp("lost"))


def read(run: Path) -> Traces:
    files = sorted((run / "traces").glob("*.ndjson"))
    return {file: [json.loads(line) for line in file.read_text().splitlines()] for file in files}


def found(traces: Traces, kind: str) -> list[Line]:
    lines = [line for of_file in traces.values() for line in of_file if line["event"] == kind]
    assert lines, f"nothing to lie about: there is no {kind}"
    return lines


def altered(run: Path, falsify: Callable[[Traces], None], to: Path) -> Path:
    shutil.copytree(run, to)
    traces = read(to)
    falsify(traces)
    for file, lines in traces.items():
        file.write_text("".join(json.dumps(line) + "\n" for line in lines))
    return to


def changed(kind: str, **fields: Any) -> Callable[[Traces], None]:
    def falsify(traces: Traces) -> None:
        line = found(traces, kind)[-1]
        assert any(line[name] != value for name, value in fields.items())
        line |= fields

    return falsify


def is_a_rejoin_of_something(line: Line) -> bool:
    return line["accepted"] is not None


def rejoin(change: Callable[[Line], None]) -> Callable[[Traces], None]:
    def falsify(traces: Traces) -> None:
        change(next(line for line in found(traces, "Rejoin") if is_a_rejoin_of_something(line)))

    return falsify


def caused_by_what_was_before(kind: str) -> Callable[[Traces], None]:
    def falsify(traces: Traces) -> None:
        line = found(traces, kind)[-1]
        node, incarnation, seq = line["cause"][0].rsplit(".", 2)
        line["cause"][0] = f"{node}.{incarnation}.{int(seq) - 1}"

    return falsify


def one_fewer(line: Line) -> None:
    """Remove one of the nodes that were counted, and its cause."""
    gone = line["counted"].pop()
    line["cause"] = [cause for cause in line["cause"] if not cause.startswith(f"{gone}.")]


FALSIFICATIONS: dict[str, tuple[Callable[[Traces], None], str]] = {
    "a loss of nothing": (changed("Lose", slots=[]), "causes"),
    "a fence of another node": (changed("FenceDisk", of="n1"), "carries"),
    "a fence that nothing led to": (caused_by_what_was_before("FenceDisk"), "causes"),
    "to gather when not all have fenced": (lambda traces: one_fewer(found(traces, "Gather")[0]), "disk["),
    "to gather for another question": (changed("Gather", read="another"), "carries"),
    "to notify another read": (changed("Notify", read="another"), "carries"),
    "to be back by what one has reported": (lambda traces: one_fewer(found(traces, "Back")[0]), "EnoughOthers"),
    "to be back by another question": (changed("Back", read="another"), "carries"),
    "to rejoin on the promise of one": (rejoin(one_fewer), "EnoughOthers"),
    "to rejoin with nothing": (rejoin(lambda line: line.update(accepted=None)), "Rejoin_accepted"),
    "to rejoin at another generation": (
        rejoin(lambda line: line.update(generation=line["generation"] + 1)),
        "Rejoin_generation",
    ),
    "to rejoin with another body": (rejoin(lambda line: line.update(etag="0" * 32)), "Rejoin_"),
    "to rejoin as if it were deleted": (rejoin(lambda line: line.update(deleted=not line["deleted"])), "Rejoin_"),
    "to rejoin with other versions": (rejoin(lambda line: line.update(versions=[7])), "Rejoin_"),
    "to rejoin with another write": (rejoin(lambda line: line.update(write_id="never")), "Rejoin_write_id"),
    "to rejoin at another ballot": (rejoin(lambda line: line.update(ballot=[7_000_002, "n2"])), "carries"),
}


def refusals(verdict: Verdict) -> str:
    return " ".join(f"{refusal.name} {refusal.explanation}" for refusal in refusals_of(verdict))


@pytest.mark.deep
def test_a_valid_run_with_a_lost_disk_is_accepted_and_has_every_recovery_event(baseline: Path) -> None:
    verdict = verify(baseline, Options())
    assert verdict.status == "accepted", refusals(verdict)
    assert {line["event"] for lines in read(baseline).values() for line in lines} >= OF_A_LOST_DISK


@pytest.mark.deep
def test_one_of_two_nodes_loses_its_disk_and_gets_back_every_write_that_both_had(tmp_path: Path) -> None:
    """By default, each write needs both. The clients' histories are checked, and what each node has in the end."""
    lines = [line for lines in read(run_of(2, tmp_path)).values() for line in lines]
    rejoined = [line for line in lines if line["event"] == "Rejoin" and is_a_rejoin_of_something(line)]
    assert rejoined and all(line["accepted"] == line["ballot"] for line in rejoined), "each was proposed again"


@pytest.mark.deep
@pytest.mark.parametrize("name", FALSIFICATIONS)
def test_a_lie_about_a_lost_disk_is_refused(name: str, baseline: Path, tmp_path: Path) -> None:
    falsify, why = FALSIFICATIONS[name]
    run = altered(baseline, falsify, tmp_path / "run")
    verdict = verify(run, Options())
    assert verdict.status == "refused"
    assert why in refusals(verdict), refusals(verdict)
