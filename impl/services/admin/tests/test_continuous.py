"""A checkpoint is continued only by traces that have no gap after it, and a pass without events keeps the verdict."""

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from impl.base.environment import RealClock, RealDisk
from impl.base.errors import InternalError
from impl.protocol.events import SCHEMA
from impl.services.admin import continuous
from impl.services.admin.continuous import Kept, Position, Progress, Scope, why_discontinued
from impl.services.admin.verification import CHECKPOINT, VerificationResult
from impl.storage.records import INCARNATIONS
from impl.tracing.segments import Segment

SCOPE = Scope(0.01)
PROGRESS = Progress(SCOPE, {"n1": Position(2, 100)})


def kept(*spans: tuple[int, int, int], scope: Scope = SCOPE) -> dict[str, Kept]:
    return {"n1": Kept(scope, [Segment(*span, name=f"n1.{span[0]}.ndjson") for span in spans])}


@pytest.mark.parametrize(
    "found",
    [
        kept((2, 100, 100)),
        kept((1, 5, 9), (2, 0, 50), (2, 50, 150)),
        kept((2, 50, 100), (3, 0, 10), (3, 10, 20)),
        kept((2, 0, 100), (INCARNATIONS + 1, 0, 10)),
        kept((2, 0, 100), scope=Scope(0.01, epoch=2, is_stable=False)),
        kept((2, 0, 100)) | {"n2": kept((1, 0, 10))["n1"]},
    ],
)
def test_a_checkpoint_is_continued_across_restarts_new_disks_and_new_members(found: dict[str, Kept]) -> None:
    assert why_discontinued(PROGRESS, found) == ""


@pytest.mark.parametrize(
    "found",
    [
        pytest.param(kept((2, 101, 200)), id="its beginning was deleted"),
        pytest.param(kept((3, 0, 200)), id="the rest of an incarnation was deleted"),
        pytest.param(kept((2, 0, 99), (3, 0, 10)), id="a power cut took what was checked"),
        pytest.param(kept((2, 0, 100), (2, 120, 130)), id="a power cut took the end of a segment"),
        pytest.param(kept((2, 0, 100), (4, 0, 10)), id="an incarnation has no trace"),
        pytest.param(kept((2, 0, 100), scope=Scope(0.02)), id="another share"),
        pytest.param(kept((2, 0, 100), (INCARNATIONS + 2, 0, 10)), id="the first start on a new disk has no trace"),
        pytest.param(kept((2, 0, 100)) | {"n2": Kept(SCOPE, [])}, id="a new node without a trace"),
    ],
)
def test_a_checkpoint_is_not_continued_by_traces_with_a_gap_or_another_scope(found: dict[str, Kept]) -> None:
    assert why_discontinued(PROGRESS, found)


def test_a_quiet_cluster_is_accepted_once_something_was_checked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = AsyncMock(kept=AsyncMock(return_value=kept((1, 0, 0))), former=tuple)

    def status_of_pass(events: int = 0, skipped: int = 0) -> str:
        async def check(source: object, run: Path, *_: object) -> VerificationResult:
            if events or skipped:
                (run / CHECKPOINT).write_text("{}")
            return VerificationResult(status="accepted", events=events, skipped=skipped)

        monkeypatch.setattr(continuous, "verify_piece", check)
        restarted = continuous.ContinuousVerifier(cluster, tmp_path, RealDisk(), RealClock())
        return asyncio.run(restarted.run_pass(lambda _: None, 1)).status

    assert [status_of_pass(), status_of_pass(events=5), status_of_pass()] == ["unchecked", "accepted", "accepted"]
    assert [status_of_pass(skipped=5), status_of_pass()] == ["unchecked", "unchecked"]


def verifier_with(traces: Path, progress: bytes | None) -> continuous.ContinuousVerifier:
    """Return the verifier of a node in its second incarnation that has stored `progress`, if that is not None."""
    (directory := traces / "n1.verification").mkdir()
    if progress is not None:
        (directory / "progress").write_bytes(progress)
    cluster = AsyncMock(kept=AsyncMock(return_value=kept((2, 0, 10))), former=tuple)
    return continuous.ContinuousVerifier(cluster, directory, RealDisk(), RealClock())


@pytest.mark.parametrize("progress", [b'{"scope":{"share":0.01},"positions":{},"serial":4}\n{"keys":{}}', None])
def test_verification_begins_anew_after_an_upgrade_without_counting_a_restart(
    tmp_path: Path, progress: bytes | None
) -> None:
    verifier = verifier_with(tmp_path, progress)
    if progress is None:
        (tmp_path / "n1.schema-1").mkdir()
    (reason,) = asyncio.run(verifier.run_pass(lambda _: None, 1)).reasons
    assert "upgraded" in reason and (verifier.restarts, list(verifier.problems())) == (0, [])
    assert verifier._load({}) == (Progress(SCOPE, {"n1": Position(2, 10)}, serial=5 if progress else 1), b"")


def test_the_progress_of_a_later_release_is_reported_and_kept(tmp_path: Path) -> None:
    verifier = verifier_with(tmp_path, progress := b'{"schema":%d,"positions":[]}\n' % (SCHEMA + 1))
    with pytest.raises(InternalError, match="later release"):
        asyncio.run(verifier.run_pass(lambda _: None, 1))
    assert (tmp_path / "n1.verification/progress").read_bytes() == progress
