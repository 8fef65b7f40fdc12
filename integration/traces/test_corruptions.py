"""The checker cannot be deceived: it refuses hundreds of real traces with one corrupted event, each where it must.

A run of real processes and one of the simulator, with kills, are taken apart and corrupted (corruptions.py). All
corrupted traces are checked together, as one run, through the checker's public entry point.
"""

import json
import re
import shutil
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from checker.replay.driver import source_of
from checker.replay.explain import NOT_A_STEP
from checker.support.resources import specs
from checker.tests.access import event_of, refusals_of
from checker.tla.expression import COMPARISONS, FOR_ALL
from checker.trace import manifest as manifests
from checker.trace.load import load
from checker.trace.order import linear_extension
from checker.verdict import Anomaly, Verdict
from checker.verify import Options, verify
from integration.traces.corruptions import (
    ANY,
    ELSEWHERE,
    HARMLESS_TWICE,
    HARMLESS_WITHOUT,
    Corruption,
    corpus,
    harmless,
    of_dependent_neighbours_swapped,
)
from integration.traces.recombination import (
    MANIFEST,
    OF_A_LOST_DISK,
    OF_LEASES,
    SCENARIO,
    WITH_KILLS,
    Behaviour,
    behaviours,
    run_of_processes,
    run_of_simulator,
    write,
)
from integration.traces.tiering_traces import tiering_traces

pytestmark = pytest.mark.deep

CORRUPTIONS_MIN = 200
# a lost disk concerns all paths of a run, and these corruptions one path each: see test_lost_traces.py
# what is admitted or staged is contradicted only by a later Ship: see tiering_forgeries.py
# a restart without a disk states nothing about the register
# the promise of an unsent claim has no field that its cause does not determine
FORGED_ELSEWHERE = OF_A_LOST_DISK | OF_LEASES | {"Admit", "Stage", "RestartWithoutDisk", "PromiseNext"}
OF_ONE_PATH = {kind: about for kind, about in MANIFEST.kinds.items() if kind not in FORGED_ELSEWHERE}
ALL_CARRIED = {"Shipped", "Respond"}  # their causes determine all their fields; test_handwritten.py alters the rest


@dataclass(frozen=True)
class CheckedCorpus:
    """The corpus, and the checker's refusals by the first characters of the path's name."""

    corruptions: list[Corruption]
    harmless: list[tuple[str, Behaviour]]
    verdict: Verdict
    refused: dict[str, list[Anomaly]]
    rank: dict[str, int]

    def first_at(self, corruption: Corruption) -> str:
        """Return the id of the event that must be refused: the first in replay order to contradict the corruption."""
        return min((entry.id for entry in corruption.at), key=self.rank.__getitem__)

    def refusals(self) -> Iterator[tuple[Corruption, Anomaly]]:
        """Yield each corruption that was refused at the right event, with its refusal.

        Another test reports the rest.
        """
        for number, corruption in enumerate(self.corruptions):
            for refusal in self.refused.get(f"{number:03}", ()):
                if event_of(refusal).id == self.first_at(corruption):
                    yield corruption, refusal


@pytest.fixture(scope="module")
def sources(tmp_path_factory: pytest.TempPathFactory) -> list[Behaviour]:
    folder = tmp_path_factory.mktemp("runs")
    processes = run_of_processes(folder / "processes", SCENARIO)
    simulated = run_of_simulator(folder / "simulated", WITH_KILLS)
    handwritten = [trace.behaviour() for trace in tiering_traces()]
    return [*behaviours(processes), *behaviours(simulated, later=1), *handwritten]


@pytest.fixture(scope="module")
def checked(sources: list[Behaviour], tmp_path_factory: pytest.TempPathFactory) -> CheckedCorpus:
    corruptions, beside = corpus(sources), harmless(sources)
    copies = [(f"{number:03} {each.name}", each.behaviour) for number, each in enumerate(corruptions)]
    copies += [(f"harmless {number} {why}", behaviour) for number, (why, behaviour) in enumerate(beside)]
    run = write(tmp_path_factory.mktemp("corpus") / "run", copies)
    verdict = verify(run, Options())
    traces = load(run, MANIFEST)
    rank = {traces.id(index): place for place, index in enumerate(linear_extension(traces))}
    refused: dict[str, list[Anomaly]] = {}
    for refusal in refusals_of(verdict):
        refused.setdefault(refusal.key[: len("000")], []).append(refusal)
    return CheckedCorpus(corruptions, beside, verdict, refused, rank)


def test_every_corruption_is_refused_at_the_event_that_contradicts_it(checked: CheckedCorpus) -> None:
    assert checked.verdict.reasons == [] and len(checked.corruptions) >= CORRUPTIONS_MIN
    wrong = []
    for number, corruption in enumerate(checked.corruptions):
        refused = checked.refused.get(f"{number:03}", [])
        if checked.first_at(corruption) not in [event_of(refusal).id for refusal in refused]:
            where = ", ".join(f"{event_of(refusal).action} {event_of(refusal).id}" for refusal in refused) or "nowhere"
            wrong.append(f"{corruption.name}: must be refused at {checked.first_at(corruption)}, was refused {where}")
    assert not wrong, "\n".join(wrong)


def test_every_corruption_breaks_the_rule_that_it_must_break(checked: CheckedCorpus) -> None:
    wrong = [
        f"{corruption.name}: by {refusal.name}, not by {corruption.rule or 'the replay'}"
        for corruption, refusal in checked.refusals()
        if (corruption.rule or NOT_A_STEP) not in (ANY, refusal.name)
    ]
    assert not wrong, "\n".join(wrong)


def test_every_refusal_by_the_replay_names_the_false_condition_with_both_sides(checked: CheckedCorpus) -> None:
    spec = source_of(manifests.read(specs() / "register/manifest.toml"))
    comparisons = {
        spec.text(each)
        for each in spec.walk()
        if (each.operands[0] if each.operator == FOR_ALL and len(each.binds) == 1 else each).operator in COMPARISONS
    }
    wrong, counted = [], Counter[str]()
    for corruption, refusal in checked.refusals():
        false = [conjunct for conjunct in event_of(refusal).conjuncts if conjunct.holds is False]
        if refusal.name == NOT_A_STEP and not false:
            wrong.append(f"{corruption.name}: no false condition is named")
        for conjunct in false:
            if conjunct.text in comparisons and not (
                conjunct.left and conjunct.right and "-> FALSE  " + conjunct.text in refusal.explanation
            ):
                wrong.append(f"{corruption.name}: {conjunct.text} without its sides")
        if corruption.false:
            expected = [conjunct for conjunct in false if conjunct.text.startswith(corruption.false)]
            sides = [(conjunct.left, conjunct.right) for conjunct in expected]
            if not expected:
                wrong.append(f"{corruption.name}: {corruption.false} is not among {[each.text for each in false]}")
            elif corruption.left is not None and (corruption.left, corruption.right) not in sides:
                wrong.append(f"{corruption.name}: the sides must be {corruption.left}, {corruption.right}; are {sides}")
            counted[corruption.kind] += 1
    assert not wrong, "\n".join(wrong)
    assert counted.keys() == OF_ONE_PATH.keys() - ALL_CARRIED


def test_every_refusal_by_a_rule_on_messages_says_what_was_sent_and_what_arrived(checked: CheckedCorpus) -> None:
    wrong, counted = [], Counter[str]()
    for corruption, refusal in checked.refusals():
        for text in corruption.words:
            counted[refusal.name] += 1
            if text not in refusal.explanation:
                wrong.append(f"{corruption.name}: does not say {text!r}: {refusal.explanation.splitlines()[0]}")
    assert not wrong, "\n".join(wrong)
    assert counted["causes"] and counted["carries"]


def test_every_refusal_names_the_causes_of_the_refused_event(checked: CheckedCorpus) -> None:
    wrong, named = [], 0
    for corruption, refusal in checked.refusals():
        [refused] = [entry for entry in corruption.at if entry.id == event_of(refusal).id]
        path = {id(entry) for entry in corruption.behaviour.entries if ELSEWHERE not in entry.fields.values()}
        causes = {cause.id for cause in refused.causes if id(cause) in path and id(refused) in path}
        named += bool(causes)
        if not causes <= set(event_of(refusal).causes):
            wrong.append(f"{corruption.name}: {causes - set(event_of(refusal).causes)} led to {event_of(refusal).id}")
    assert not wrong, "\n".join(wrong)
    assert named >= CORRUPTIONS_MIN // 2


def test_harmless_changes_to_a_trace_are_accepted(checked: CheckedCorpus) -> None:
    assert [refusal.explanation for refusal in checked.refused.get("har", ())] == []
    assert {why for why, _ in checked.harmless} >= {
        "as it was",
        *(f"{kind} dropped" for kind in HARMLESS_WITHOUT),
        *(f"{kind} doubled" for kind in HARMLESS_TWICE),
    }
    # apart from the corrupted paths, only those are refused to which one of their events was moved
    numbers = [refusal.key[:3] for refusal in refusals_of(checked.verdict) if ELSEWHERE not in refusal.key]
    assert len(numbers) == len(set(numbers)) <= len(checked.corruptions)


@pytest.mark.parametrize("kind", sorted(OF_ONE_PATH))
def test_a_trace_with_a_missing_line_cannot_be_checked(kind: str, sources: list[Behaviour], tmp_path: Path) -> None:
    source = next(source for source in sources if source.of(kind))
    behaviour = source.copy()
    run = write(tmp_path / "run", [("path", behaviour)])
    entry = behaviour.entries[behaviour.of(kind)[0]]
    file = run / "traces" / f"{entry.node}.{entry.incarnation}.ndjson"
    lines = file.read_text().splitlines(keepends=True)
    lost = int(entry.id.rpartition(".")[2])
    assert json.loads(lines[lost - 1])["event"] == kind
    file.write_text("".join(lines[: lost - 1] + lines[lost:]))
    verdict = verify(run, Options())
    assert (verdict.status, verdict.exit_code) == ("unchecked", 2)
    [reason] = verdict.reasons
    assert f"{file}:{lost}: seq is {lost + 1}, but {lost} is next: the trace has a gap" in reason


def test_an_event_before_its_own_cause_cannot_be_checked(sources: list[Behaviour], tmp_path: Path) -> None:
    behaviour, effect, cause = of_dependent_neighbours_swapped(sources)
    run = write(tmp_path / "run", [("path", behaviour)])
    verdict = verify(run, Options())
    assert verdict.status == "unchecked"
    [reason] = verdict.reasons
    assert "the causes contradict the nodes' own order" in reason
    assert {cause.id, effect.id} <= set(re.findall(r"\bn\d+\.\d+\.\d+\b", reason))
    shutil.rmtree(run)
