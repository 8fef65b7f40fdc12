"""The fixed corpus of simulated runs (ci/corpus.toml) finds nothing wrong, and exercises all that it must."""

from collections.abc import Callable
from functools import cache, partial

import pytest

from ci.corpus import met_by, read_corpus, requirements
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case, RunResult

pytestmark = pytest.mark.gate

Simulate = Callable[[Case], RunResult]


@pytest.fixture(scope="module")
def simulate(tmp_path_factory: pytest.TempPathFactory) -> Simulate:
    """Return a function that simulates a case, and caches the result for the other tests."""
    return cache(partial(run_case, runs=tmp_path_factory.mktemp("corpus")))


@pytest.mark.parametrize("case", read_corpus(), ids=lambda case: case.name)
def test_a_run_of_the_corpus_has_no_finding(case: Case, simulate: Simulate) -> None:
    command = f"tracegen sim --target {case.target} --seeds {case.seed} {case.scenario}"
    assert simulate(case).found == (), f"to repeat and shrink it: {command}"


def test_the_corpus_has_every_feature_and_operator_action_on_one_node_and_on_a_cluster(simulate: Simulate) -> None:
    missing = requirements().difference(*(met_by(case, simulate(case)) for case in read_corpus()))
    assert sorted(missing) == [], "add the missing runs with `python -m ci.corpus --complete`"
