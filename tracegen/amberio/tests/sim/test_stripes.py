"""Erasure coding under faults. The unmutated server passes, and TLC refuses its mutants."""

import json
import random
from contextlib import closing
from pathlib import Path
from typing import Final

import pytest

from checker.verify import Options, verify
from impl.base.model import Code, PartRef
from impl.bodies import shard
from tracegen.amberio.cluster.sim.audits.stripes import is_durable
from tracegen.amberio.cluster.sim.vfs import SimDisk
from tracegen.amberio.mutants import catalogue
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case

SCENARIOS: Final = [name for name in scenarios.names() if name.startswith("stripes-")]
SEEDS: Final = range(1, 9)


def test_every_mutant_of_stripes_has_its_scenario() -> None:
    assert {
        catalogue.find(name).targets["cluster"] for name in catalogue.names("cluster") if name.startswith("stripe-")
    } <= set(SCENARIOS)


@pytest.mark.deep
@pytest.mark.parametrize(
    ("mutant", "guard"),
    [
        ("acknowledged-at-k", "Survives"),
        ("acknowledged-on-too-few-disks", "Survives"),
        ("denied-while-named", r"\in references"),
        ("denied-while-pinned", r"\in pins"),
        ("retired-unverified", "verified"),
    ],
)
def test_tlc_names_the_guard_that_a_mutant_breaks(mutant: str, guard: str, tmp_path: Path) -> None:
    scenario = scenarios.find(catalogue.find(f"stripe-{mutant}").targets["cluster"])
    outcomes = (run_case(Case(seed, scenario=scenario), tmp_path, (f"stripe-{mutant}",)) for seed in SEEDS)
    verdict = verify(Path(next(outcome.kept for outcome in outcomes if "trace" in outcome.by)), Options())
    assert verdict.status == "refused"
    false = [each for event in verdict.refused_events for each in event.conjuncts if each.holds is False]
    assert any(guard in each.text + each.of for each in false)


@pytest.mark.deep
def test_tlc_accepts_an_unmutated_run_that_takes_every_action(tmp_path: Path) -> None:
    outcome = run_case(Case(1, scenario="stripes-moved"), tmp_path, keep=True)
    verdict = verify(Path(outcome.kept), Options())
    assert (verdict.status, verdict.replay.spec) == ("accepted", "membership and striping")
    assert [action for action in verdict.replay.never_taken if "Shard" in action or "Stripe" in action] == []


@pytest.mark.deep
def test_tlc_accepts_the_stripes_of_a_single_node_that_loses_one_of_six_disks(tmp_path: Path) -> None:
    root = Path(run_case(Case(1, scenario="stripes-on-six-disks"), tmp_path, keep=True).kept)
    verdict = verify(root, Options())
    assert (verdict.status, verdict.replay.spec) == ("accepted", "register and striping")
    events = (json.loads(line) for file in root.glob("traces/*.ndjson") for line in file.read_bytes().splitlines())
    used = {len({disk for disk, _ in each["on_disks"]}) for each in events if each["event"] == "StoreOnDisks"}
    assert used == {5, 6} and "StoreOnDisks" not in verdict.replay.never_taken


@pytest.mark.parametrize(
    ("disks_by_slot", "is_safe"),
    [
        pytest.param({1: {0: "a", 1: "b", 2: "c"}, 2: {0: "b"}}, True, id="one-slot-has-all-shards"),
        pytest.param({1: {0: "a", 1: "b"}, 2: {2: "c"}}, False, id="no-slot-has-all-shards"),
    ],
)
def test_the_audit_counts_the_shards_of_each_slot_separately(
    disks_by_slot: dict[int, dict[int, str]], is_safe: bool
) -> None:
    stripe = PartRef("0" * 64, 100, Code(2, 0, 1, "zfec"))
    with closing(SimDisk("n1", random.Random(1))) as disk:
        for slot, disks in disks_by_slot.items():
            for index, directory in disks.items():
                disk.write_durably(Path(f"/{directory}/slots/{slot}/shards/{shard.name_of(stripe, index)}"), [b"shard"])
        assert is_durable({"n1": disk}, stripe.digest, may_be_collected=False) == is_safe
