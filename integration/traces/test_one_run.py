"""Traces and histories must be of the same run: a response counts only if the traces of the node that gave it show it.

The run is simulated, with kills, and checked by `checker/systems/amberio/served.py`; every corruption is made in a
copy.
"""

import json
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from checker.errors import CannotCheck
from checker.systems.amberio.model import find_anomalies
from checker.systems.amberio.traced import ResponseEvents
from checker.tests.access import problems_of, read_fields, witness_ids, write_fields
from checker.trace.load import load
from checker.verdict import Anomaly
from checker.verify import Options, verify
from integration.traces.recombination import MANIFEST, run_of_simulator
from tracegen.amberio.cluster.audits import ReplicaHeads

pytestmark = pytest.mark.gate

Line = dict[str, Any]
BASELINE = str(Path(__file__).parent / "baseline.toml")


@pytest.fixture(scope="module")
def baseline(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return run_of_simulator(tmp_path_factory.mktemp("one-run") / "run", BASELINE, seed=5)


@pytest.fixture(scope="module")
def other(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return run_of_simulator(tmp_path_factory.mktemp("one-run") / "other", BASELINE, seed=6)


@pytest.fixture
def run(baseline: Path, tmp_path: Path) -> Path:
    return shutil.copytree(baseline, tmp_path / "run")


def unserved(run: Path) -> list[Anomaly]:
    return [anomaly for anomaly in find_anomalies(run, ResponseEvents.of(MANIFEST)) if anomaly.name == "served"]


def change_operations(run: Path, is_meant: Callable[[Line], bool], **changed: Any) -> str:
    """Change the last operation for which `is_meant` is true; return its id."""
    lines = read_fields(run)
    meant = [line for line in lines if is_meant(line)][-1]
    meant |= changed
    write_fields(run, lines)
    return f"{meant['client']}/{meant['op']}"


def is_ok(*kinds: str) -> Callable[[Line], bool]:
    """Return a predicate that selects the successful operations of the given kinds."""
    return lambda line: line["outcome"] == "ok" and line["kind"] in kinds


def drop_event(run: Path, kind: str, answered: str) -> None:
    """Remove the event behind the last successful operation of the kind `answered`, at the node that answered."""
    operations = read_fields(run)
    last = [operation for operation in operations if is_ok(answered)(operation)][-1]
    for file in sorted((run / "traces").glob(f"{last['node']}.*.ndjson"), reverse=True):
        lines = file.read_text().splitlines(keepends=True)
        meant = (f'"event":"{kind}"', f'"path":"{last["path"]}"')
        at = [number for number, line in enumerate(lines) if all(part in line for part in meant)]
        if at:
            del lines[at[-1]]
            file.write_text("".join(lines))
            return
    raise AssertionError(f"no trace of {last['node']} has a {kind} of {last['path']}")


def test_the_responses_of_a_valid_run_are_all_in_its_traces(baseline: Path) -> None:
    assert find_anomalies(baseline, ResponseEvents.of(MANIFEST)) == []


def test_the_history_of_another_run_is_refused(run: Path, other: Path) -> None:
    shutil.copy(other / "history.ndjson", run / "history.ndjson")
    assert len(unserved(run)) > 20


@pytest.mark.parametrize(("kind", "answered"), [("Acknowledge", "put"), ("Read", "get")])
def test_a_response_whose_event_was_dropped_is_refused(run: Path, kind: str, answered: str) -> None:
    drop_event(run, kind, answered)
    assert len(unserved(run)) == 1


@pytest.mark.parametrize(
    ("kinds", "changed"),
    [
        (("put",), {"generation": 1_000}),
        (("put",), {"etag": "0" * 32}),
        (("put",), {"condition": "absent"}),
        (("put",), {"write_id": "nobody-sent-this"}),
        (("put", "delete"), {"path": "of/nobody"}),
        (("put",), {"outcome": "failed", "status": 503}),
        (("get",), {"generation": 1_000}),
        (("get",), {"path": "of/nobody"}),
    ],
)
def test_a_response_that_its_node_did_not_give_is_refused(
    run: Path, kinds: tuple[str, ...], changed: dict[str, Any]
) -> None:
    id = change_operations(run, is_ok(*kinds), **changed)
    assert id in {name for anomaly in unserved(run) for name in witness_ids(anomaly)}


def test_a_read_is_not_served_from_an_event_after_its_response(run: Path) -> None:
    """A read of a later generation cannot have been served at the beginning of the run."""
    id = change_operations(
        run, lambda line: line["kind"] == "get" and (line["generation"] or 0) > 3, invoke_us=0, return_us=1
    )
    assert id in {name for anomaly in unserved(run) for name in witness_ids(anomaly)}


@pytest.mark.parametrize(("field", "value"), [("cluster_id", "another"), ("nodes", ["n1", "n2"])])
def test_traces_of_nodes_that_disagree_on_their_cluster_are_not_one_run(run: Path, field: str, value: Any) -> None:
    file = next((run / "traces").glob("n2.*.ndjson"))
    first, rest = file.read_text().split("\n", 1)
    file.write_text(json.dumps(json.loads(first) | {field: value}) + "\n" + rest)
    with pytest.raises(CannotCheck, match=f"{field} is .* not traces of one run"):
        load(run, MANIFEST)


@pytest.mark.deep
def test_a_run_whose_history_lost_lines_is_refused(run: Path) -> None:
    write_fields(run, read_fields(run)[:-1])
    # the simulator writes run.json in the same way as other backends (execute)
    verdict = verify(run, Options())
    assert verdict.status == "refused" and "run.json counts" in problems_of(verdict)[0]


@pytest.mark.deep
def test_a_missing_stop_event_after_a_clean_shutdown_is_reported(run: Path) -> None:
    file = max((run / "traces").glob("n1.*.ndjson"))
    file.write_bytes(b"".join(file.read_bytes().splitlines(keepends=True)[:-1]))
    assert any("has no end" in problem for problem in problems_of(verify(run, Options())))


def test_a_replica_that_missed_a_write_and_never_took_it_over_is_named(run: Path) -> None:
    held = ReplicaHeads(run / "traces")
    held.read_on()
    assert held.differences() == []
    file = max((run / "traces").glob("n1.*.ndjson"))
    lines = file.read_text().splitlines(keepends=True)
    last = max(number for number, line in enumerate(lines) if '"event":"Accept"' in line)
    file.write_text("".join([*lines[:last], *lines[last + 1 :]]))
    without = ReplicaHeads(run / "traces")
    without.read_on()
    [difference] = without.differences()
    assert difference.startswith(json.loads(lines[last])["path"])


@pytest.mark.parametrize("changed", ["generation", "dropped", "swapped"])
def test_a_list_that_no_page_shows_is_refused(run: Path, changed: str) -> None:
    last = [line for line in read_fields(run) if line["kind"] == "list"][-1]
    (path, generation), *rest = last["paths"]
    paths = {
        "generation": [(path, generation + 1), *rest],
        "dropped": rest,
        "swapped": [rest[0], (path, generation), *rest[1:]],
    }
    change_operations(run, lambda line: line["kind"] == "list", paths=paths[changed])
    assert "listed" in {anomaly.name for anomaly in find_anomalies(run, ResponseEvents.of(MANIFEST))}
