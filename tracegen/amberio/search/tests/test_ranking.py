"""Seeds in the order of what they cover: how they are ranked, kept in a file, and used for a hunt."""

import json
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from typer.testing import CliRunner

from tracegen.amberio.cluster.reached import Reached
from tracegen.amberio.search.coverage import features, ranked
from tracegen.cli.main import app
from tracegen.cli.options import parse_seeds
from tracegen.core.errors import HarnessError

STATES = st.frozensets(st.tuples(st.sampled_from(("Accept", "Ship")), st.sampled_from("abc")))


@given(st.dictionaries(st.integers(0, 20), STATES))
def test_a_seed_ranks_above_seeds_that_cover_a_subset_of_its_features(runs: dict[int, frozenset[Reached]]) -> None:
    order = ranked(runs)
    assert sorted(order) == sorted(runs)
    assert not any(runs[seed] < runs[later] for at, seed in enumerate(order) for later in order[at:])


def test_new_coverage_ranks_above_repeated_coverage() -> None:
    usual = features([("Propose", str(kind)) for kind in range(50)], ["kill"])
    assert ranked({1: usual, 2: usual, 3: features([("Invalidate", "true")], ["origin_late"])})[-1] == 2


@pytest.mark.parametrize("content", ["", "1..5", "-3", None])
def test_a_file_without_seeds_is_refused(content: str | None, tmp_path: Path) -> None:
    if content is not None:
        (tmp_path / "seeds").write_text(content)
    with pytest.raises(HarnessError, match=r"not a list of seeds|cannot be read"):
        parse_seeds(f"@{tmp_path / 'seeds'}")


@pytest.mark.deep
def test_a_hunt_compares_drawn_seeds_with_those_that_a_swarm_has_ranked(tmp_path: Path) -> None:
    file = tmp_path / "best.txt"
    swarm = f"sim --seeds 10..13 --jobs 1 --runs {tmp_path} --rank {file}"
    assert CliRunner().invoke(app, swarm).exit_code == 0
    best = parse_seeds(f"@{file}")
    assert sorted(best) == [10, 11, 12, 13] != list(best)
    hunt = f"mutants --backend sim reuse-generation --jobs 1 --runs {tmp_path} --ranked {file} --json"
    assert [each["caught"]["seed"] for each in json.loads(CliRunner().invoke(app, hunt).stdout)["ranked"].values()] == [
        best[0]
    ]
