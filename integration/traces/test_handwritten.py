"""Traces about the origin: valid traces are accepted, and a false one is refused for the one condition that it
breaks.

The traces are constructed (tiering_traces.py). Corrupted copies of them are among those in test_corruptions.py.
"""

import json
from pathlib import Path

import pytest

from checker.specs.modelcheck.weaken import Corpus
from checker.specs.modelcheck.weakenings import weakenings
from checker.tests.access import event_of, refusals_of
from checker.tla import tlc
from checker.verify import Options, verify
from impl.tests import schema
from integration.traces.forgeries import CLUSTER
from integration.traces.healing_traces import HealingBuilder
from integration.traces.recombination import MANIFEST, write
from integration.traces.tiering_forgeries import tiering_forgeries
from integration.traces.tiering_traces import tiering_traces
from tracegen.amberio.cluster.checking import check_traces
from tracegen.amberio.search.coverage import OF_THE_ORIGIN, WITH_AN_ORIGIN, describe

pytestmark = pytest.mark.gate

TIMEOUT_S = 300.0


@pytest.mark.deep
def test_valid_traces_are_accepted_by_the_spec(tmp_path: Path) -> None:
    run = write(tmp_path / "run", [(trace.path, trace.behaviour()) for trace in tiering_traces()])
    verdict = verify(run, Options())
    assert (verdict.status, verdict.reasons, [refusal.explanation for refusal in refusals_of(verdict)]) == (
        "accepted",
        [],
        [],
    )
    with_an_origin = {describe(branch) for branch in WITH_AN_ORIGIN}
    assert [branch for branch in verdict.replay.never_taken if branch.partition(" ")[0] in OF_THE_ORIGIN] == []
    assert with_an_origin.isdisjoint(verdict.replay.never_taken)


@pytest.mark.deep
def test_valid_traces_are_valid_by_the_schema_of_traces(tmp_path: Path) -> None:
    run = write(tmp_path / "run", [(trace.path, trace.behaviour()) for trace in tiering_traces()])
    lines = [line for file in (run / "traces").glob("*.ndjson") for line in file.read_text().splitlines()]
    assert [problem for line in lines for problem in schema.faults(json.loads(line))][:10] == []


@pytest.mark.deep
def test_each_forged_trace_is_refused_for_one_condition_only(tmp_path: Path) -> None:
    forged = tiering_forgeries()
    run = write(tmp_path / "run", [(each.name, each.behaviour) for each in forged])
    every = weakenings(MANIFEST)
    against = [one for each in forged for one in every if (one.operator, one.part) == (each.operator, each.part)]
    assert len(against) == len(forged)
    corpus = Corpus(tlc.locate(), MANIFEST, run, TIMEOUT_S)
    assert not corpus.accepted
    noticed = corpus.check(against)
    wrong = [
        f"{each.name}: {finding or 'nothing'}"
        for each, finding in zip(forged, noticed, strict=True)
        if not finding.startswith(f"accepts {each.name!r}")
    ]
    assert wrong == []


@pytest.mark.deep
def test_each_forged_trace_is_refused_at_its_end(tmp_path: Path) -> None:
    forged = tiering_forgeries()
    run = write(tmp_path / "run", [(each.name, each.behaviour) for each in forged])
    refused = {violation.key: event_of(violation).id for violation in check_traces(run).anomalies}
    assert refused == {each.name: each.behaviour.entries[-1].id for each in forged}


@pytest.mark.deep
def test_a_refusal_names_the_steps_that_its_node_could_have_taken_although_some_node_has_no_ballot(
    tmp_path: Path,
) -> None:
    trace, idle = HealingBuilder("path"), HealingBuilder("idle")
    trace.prepare("n1", by=["n2", "n3"])
    for each in (trace, idle):
        each.nodes["n1"].generation = 7
        each.report("n1")
    idle.prepare("n1", by=[])
    run = write(tmp_path / "run", [(each.path, each.behaviour()) for each in (trace, idle)], CLUSTER)
    enabled = {each.key: list(event_of(each).enabled) for each in refusals_of(verify(run, Options()))}
    assert enabled == {"path": ["Promise of a ballot in use: {[9, n1]}"], "idle": []}
