"""TLC refuses bugs in the fence, the checkpoint and the upgrade, at the action of the spec that they break."""

from pathlib import Path

import pytest

from tracegen.search.isolation import run_isolated
from tracegen.systems.amberio.targets.case import Case


@pytest.mark.deep
@pytest.mark.parametrize(
    ("mutant", "case", "action"),
    [
        ("recovery-does-not-wait", Case(1, "incidents", "replaced-site"), "WriteFence"),
        ("fence-lease-never-ends", Case(1, "incidents", "replaced-site"), "SendWrite"),
        ("fence-forgotten-at-restart", Case(1, "incidents", "replaced-site-restarts"), "AdmitWrite"),
        ("stale-section-is-published", Case(1, "incidents", "settings-are-saved"), "PublishManifest"),
        ("new-chunks-are-collected", Case(1, "incidents", "checkpoint-is-kept-whole"), "CollectChunks"),
        ("finalize-without-all-nodes", Case(1, "cluster", "finalize-under-faults"), "FinalizeUpgrade"),
    ],
)
def test_the_replay_refuses_a_mutant(mutant: str, case: Case, action: str, tmp_path: Path) -> None:
    refusals = run_isolated(case, tmp_path, (mutant,), 60).verdict.check("trace").anomalies
    assert action in {each.event.action for each in refusals if each.event}
