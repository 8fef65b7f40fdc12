"""The admin operations that prepare the cluster for the loss of its site (docs/operate/recovery.md)."""

import msgspec

from impl.api.admin.endpoints import endpoint
from impl.services.recovery.dry_runs import DryRuns
from impl.services.recovery.exposure import Exposures
from impl.services.recovery.losses import Exposure
from impl.services.recovery.service import Checkpoints
from impl.services.recovery.verification import RecoveryCheck


class SaveRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to save the checkpoint.

    If `forget_outdated` is true, the cluster also stops reporting the outdated checkpoints that it cannot mark.
    """

    forget_outdated: bool = False


class RecoveryAdmin:
    """The section of the admin API that saves checkpoints and checks that a lost site could be recovered."""

    def __init__(self, checkpoints: Checkpoints, dry_runs: DryRuns, exposures: Exposures) -> None:
        self._checkpoints = checkpoints
        self._dry_runs = dry_runs
        self._exposures = exposures

    @endpoint("GET", "/recovery", "GetExposure", needs=("admin:GetCluster",))
    async def exposure(self) -> Exposure:
        """Report what could not be recovered if all of the cluster's disks were lost now."""
        return await self._exposures.report()

    @endpoint("POST", "/recovery/checkpoint", "SaveCheckpoint")
    async def save(self, params: SaveRequest) -> Exposure:
        """Save the cluster's state and all volumes at the origin now, and report what is still not recoverable."""
        await self._checkpoints.save_all()
        if self._checkpoints.is_enabled:
            await self._checkpoints.publisher.markers.retry(gives_up=params.forget_outdated)
        return await self._exposures.report()

    @endpoint("POST", "/recovery/verify", "VerifyRecovery")
    async def verify(self) -> RecoveryCheck:
        """Verify that a recovery would work with the master keys of the node that answers."""
        return await self._dry_runs.run()
