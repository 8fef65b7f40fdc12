"""TLC refuses a false head at its proposal, even if every other event of the trace agrees with that head."""

from collections.abc import Sequence
from pathlib import Path

import pytest

from checker.replay.replay import Replay
from checker.tla import tlc
from checker.trace.behaviours import behaviours_of, read_traces
from integration.traces.lies import Lie, lies
from integration.traces.recombination import MANIFEST, WITH_KILLS, Behaviour, behaviours, run_of_simulator, write
from integration.traces.test_version_index import IMPORTED, VALID, behaviour, step
from integration.traces.tiering_traces import tiering_traces

pytestmark = pytest.mark.deep


def check_lies(sources: Sequence[Behaviour], run: Path) -> list[Lie]:
    """Assert that the sources are accepted, and that each lie about them is refused at its proposal by TLC alone."""
    named = {f"{number} {lie.result}, excuse: {lie.excuse}": lie for number, lie in enumerate(lies(sources))}
    copies = [(name, lie.behaviour) for name, lie in named.items()]
    traces = read_traces(write(run, [*copies, *((each.path, each) for each in sources)]), MANIFEST)
    with Replay(MANIFEST, traces, tlc.locate(), jvms=1) as replay:
        replay.start(behaviours_of(traces, MANIFEST))
        replayed = replay.finish()
    assert (replayed.reasons, replay.broken_rules) == ([], {})
    refused = {traces.keys[key]: traces.id(replay.behaviour(key)[at or 0]) for key, at in replayed.refused.items()}
    assert refused == {name: lie.proposal.id for name, lie in named.items()}
    return list(named.values())


def test_lies_about_versions_and_imports_are_refused(tmp_path: Path) -> None:
    recovered = {
        "two versions above a base": [step("put", 11, id_base=10), step("put", 11, 12, id_base=10)],
        "an imported marker": [step("mark", 70, imports=True, etag=None, deleted=True)],
        "a hidden version is deleted": [*IMPORTED, step("delete", 70, version=5), step("delete", version=70)],
    }
    sources = [behaviour(name, steps) for name, steps in (VALID | recovered).items()]
    checked = check_lies([*sources, *(trace.behaviour() for trace in tiering_traces())], tmp_path / "run")
    assert (len({lie.result for lie in checked}), len({lie.excuse for lie in checked})) == (10, 3)


def test_lies_about_a_simulated_run_are_refused(tmp_path: Path) -> None:
    sources = behaviours(run_of_simulator(tmp_path / "simulated", WITH_KILLS))
    assert len(check_lies(sources, tmp_path / "run")) >= 50
