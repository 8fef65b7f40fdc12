"""Every advanced setting gets small values in the simulator, and these reach the server."""

import re
from itertools import count
from pathlib import Path

import pytest
from msgspec.structs import asdict

from impl.base.model import PART_BYTES
from impl.config.limits import ADVANCED_DEFAULTS, AdvancedSettings
from impl.config.schema import read
from impl.config.source import Errors, Source
from tracegen.amberio.cluster.sim.small_limits import SMALL, draw_advanced
from tracegen.amberio.scenarios.generator.extensions import CORNER_EVERY, corners, rotation
from tracegen.amberio.scenarios.scenario import find
from tracegen.amberio.targets.simulator import simulate
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.runner.backends import check_backend


def test_every_advanced_setting_has_values_below_its_default() -> None:
    assert tuple(SMALL) == AdvancedSettings.__struct_fields__
    assert all(max(values) < getattr(ADVANCED_DEFAULTS, name) for name, values in SMALL.items())


@pytest.mark.parametrize("seed", range(20))
def test_drawn_advanced_settings_are_valid(seed: int) -> None:
    drawn, errors = draw_advanced(seed, is_small=True, has_few_keys=True), Errors("drawn")
    assert read(AdvancedSettings, Source(asdict(drawn), errors)) == drawn != ADVANCED_DEFAULTS
    errors.raise_any()
    assert draw_advanced(seed, is_small=False, has_few_keys=False) == ADVANCED_DEFAULTS


@pytest.mark.deep
def test_with_small_limits_a_small_body_has_several_parts(tmp_path: Path) -> None:
    seed = next(
        seed for seed in count() if draw_advanced(seed, is_small=True, has_few_keys=False).part_bytes < PART_BYTES
    )
    run_paths = RunPaths(tmp_path / "run")
    assert simulate(find("transfers-broken-off"), seed, run_paths).problems == []
    assert re.search(r'"etag":"[0-9a-f]{32}-3"', run_paths.history.read_text())


def test_real_nodes_refuse_a_scenario_with_small_limits() -> None:
    with pytest.raises(HarnessError, match=r"uses small limits.*--backend sim"):
        check_backend("process", find("catch-up-unaided"))


def test_the_swarm_visits_every_corner_in_rotation() -> None:
    visited = {rotation(seed).name for seed in range(CORNER_EVERY * len(corners()))}
    assert visited > {corner.name for corner in corners()} != set()
