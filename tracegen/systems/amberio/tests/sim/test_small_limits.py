"""Small limits reach all of the server's code for one run, and are gone afterwards."""

import re
import sys
from itertools import count
from pathlib import Path

import pytest

from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.runner.backends import check_backend
from tracegen.systems.amberio.generator.extensions import CORNER_EVERY, corners, rotation
from tracegen.systems.amberio.scenario import find
from tracegen.systems.amberio.sim.session import simulate
from tracegen.systems.amberio.sim.small_limits import SMALL, draw_small, limits_of

PARTS = ("impl.model", "PART_BYTES")


def limits() -> dict[tuple[str, str], int]:
    return {(module, name): getattr(sys.modules[module], name) for module, names in SMALL.items() for name in names}


def test_each_small_limit_is_one_that_the_server_has_and_is_smaller() -> None:
    assert all(max(SMALL[module][name]) < usual for (module, name), usual in limits().items())


@pytest.mark.parametrize("seed", range(5))
def test_a_run_has_the_limits_that_its_seed_draws_and_leaves_none_behind(seed: int) -> None:
    usual = limits()
    with limits_of(find("queues-overflow"), seed):
        assert limits() == usual | draw_small(seed) != usual
    with limits_of(find("quiet"), seed):
        assert limits() == usual


def test_with_small_limits_a_small_body_has_several_parts(tmp_path: Path) -> None:
    seed = next(seed for seed in count() if PARTS in draw_small(seed))
    run_paths = RunPaths(tmp_path / "run")
    assert simulate(find("transfers-broken-off"), seed, run_paths).problems == []
    assert re.search(r'"etag":"[0-9a-f]{32}-3"', run_paths.history.read_text())


def test_real_nodes_refuse_a_scenario_with_small_limits() -> None:
    with pytest.raises(HarnessError, match=r"uses small limits.*--backend sim"):
        check_backend("process", find("catch-up-unaided"))


def test_the_swarm_visits_every_corner_in_rotation() -> None:
    visited = {rotation(seed).name for seed in range(CORNER_EVERY * len(corners()))}
    assert visited > {corner.name for corner in corners()} != set()
