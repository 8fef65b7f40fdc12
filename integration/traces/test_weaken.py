"""Every condition of the register's spec is needed: if one is weakened, a trace or a model notices.

Testing all of them, with the whole corpus and the models, takes long: `make weaken`. The tests here cover the
conditions that the forgeries are for, and check that explained survivors exist in the spec.
"""

from pathlib import Path

import pytest

from checker.specs.modelcheck.weaken import Corpus, read_survivors
from checker.specs.modelcheck.weakenings import weakenings
from checker.tests.access import refusals_of
from checker.tla import tlc
from checker.verify import Options, verify
from integration.traces.corpus import SEED
from integration.traces.forgeries import CLUSTER, Forgery, forgeries
from integration.traces.healing_forgeries import healing_forgeries
from integration.traces.healing_traces import healing_traces
from integration.traces.recombination import MANIFEST, WITH_KILLS, behaviours, run_of_simulator, write

pytestmark = pytest.mark.deep

SURVIVORS = MANIFEST.path.parent / "survivors.toml"
TIMEOUT_S = 300.0
EXPLAINED_SHARE_MAX = 0.05


@pytest.fixture(scope="module")
def forged(tmp_path_factory: pytest.TempPathFactory) -> list[Forgery]:
    return forgeries(behaviours(run_of_simulator(tmp_path_factory.mktemp("run") / "run", WITH_KILLS, seed=SEED)))


def test_each_forgery_is_refused_for_one_condition_only(forged: list[Forgery], tmp_path: Path) -> None:
    run = write(tmp_path / "run", [(each.name, each.behaviour) for each in forged], CLUSTER)
    every = weakenings(MANIFEST)
    against = [one for each in forged for one in every if (one.operator, one.part) == (each.operator, each.part)]
    assert len(against) == len(forged)
    corpus = Corpus(tlc.locate(), MANIFEST, run, TIMEOUT_S)
    assert not corpus.accepted
    noticed = corpus.check(against)
    assert noticed == [f"accepts {each.name!r}" for each in forged]


def test_valid_traces_of_healing_are_accepted(tmp_path: Path) -> None:
    run = write(tmp_path / "run", [(trace.path, trace.behaviour()) for trace in healing_traces()], CLUSTER)
    verdict = verify(run, Options())
    assert ([refusal.explanation for refusal in refusals_of(verdict)], verdict.reasons, verdict.status) == (
        [],
        [],
        "accepted",
    )


def test_each_forged_trace_of_healing_is_refused_at_its_end_for_its_condition(tmp_path: Path) -> None:
    forged = healing_forgeries()
    run = write(tmp_path / "run", [(each.name, each.behaviour) for each in forged], CLUSTER)
    every = weakenings(MANIFEST)
    against = [
        one for each in forged for one in every if one.operator == each.operator and one.part.startswith(each.part)
    ]
    corpus = Corpus(tlc.locate(), MANIFEST, run, TIMEOUT_S)
    assert not corpus.accepted
    noticed = zip(forged, corpus.check(against), strict=True)
    others = {each.name: finding.partition(":")[0] for each, finding in noticed if finding != f"accepts {each.name!r}"}
    # Without the conditions that refuse these traces, the ones after them are undefined.
    undefined = (
        "a collection while a replica has the object",
        "a collection by a report from before the tombstone",
        "back without having asked",
        "back by a gathering for an earlier disk",
        "back with a response that never came",
        "a rejoin with false counted",
    )
    assert others == dict.fromkeys(undefined, "no verdict")
    assert corpus.events == sum(len(each.behaviour) for each in forged)


def test_every_explained_survivor_is_a_condition_of_the_spec() -> None:
    every = weakenings(MANIFEST)
    for survivor in read_survivors(SURVIVORS):
        assert [one.name for one in every if survivor.is_of(one)], survivor
    assert len(read_survivors(SURVIVORS)) <= EXPLAINED_SHARE_MAX * len(every)
