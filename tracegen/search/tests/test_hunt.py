"""The swarm finds deliberate bugs without scenarios made for them."""

from pathlib import Path

import pytest

from tracegen.mutants import catalogue
from tracegen.search.swarm.hunt import hunt, hunt_all, shipped

SEEDS = range(1, 11)

BY_TRACE = ("accept-below-promise", "oldest-of-group-wins", "refused-but-written", "version-not-kept")
BY_HISTORY = ("list-skips-unresolved", "etag-of-previous", "retry-new-write-id")
BY_RUN = ("range-off-by-one", "part-not-fsynced", "parts-of-one")


@pytest.mark.sampled(3)
@pytest.mark.parametrize(
    ("name", "side"),
    [
        *((name, "trace") for name in BY_TRACE),
        *((name, "history") for name in BY_HISTORY),
        *((name, "run") for name in BY_RUN),
    ],
)
def test_a_mutant_is_found_within_a_few_seeds_by_the_side_that_can_see_it(name: str, side: str, tmp_path: Path) -> None:
    found = hunt(name, SEEDS, tmp_path)
    assert found.crashes == ()
    assert found.seed is not None and found.seed == SEEDS[found.tried - 1]
    assert side in found.by
    assert (Path(found.run) / "history.ndjson").is_file()


@pytest.mark.deep
@pytest.mark.parametrize(
    "name", [name for name in catalogue.seen_by("trace", "history", "run") if not catalogue.find(name).scenario]
)
def test_a_mutant_that_names_no_scenario_is_found(name: str, tmp_path: Path) -> None:
    found = hunt(name, range(1, 201), tmp_path, shipped())
    assert found.seed is not None, found


@pytest.mark.deep
def test_a_hunt_comes_to_the_same_in_another_process(tmp_path: Path) -> None:
    name = "promise-lower"
    here = hunt(name, SEEDS, tmp_path / "here")
    [there] = hunt_all([name], SEEDS, tmp_path / "there", jobs=2)
    assert (there.seed, there.events, there.first_refused, there.why) == (
        here.seed,
        here.events,
        here.first_refused,
        here.why,
    )
