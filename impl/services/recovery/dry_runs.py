"""Scheduled runs of the check behind `amberio recover --dry-run`, and repair of the damage that they find."""

from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Final

import structlog
from msgspec.structs import replace
from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import BackgroundTask, Job, every
from impl.base.errors import NoQuorum, NotReady
from impl.keys.cluster_keys import ClusterKeys
from impl.origin.access import OriginAccess
from impl.services.recovery.layout import SETTINGS
from impl.services.recovery.record import CheckpointRecord, change_record, read_record
from impl.services.recovery.service import Checkpoints
from impl.services.recovery.verification import RecoveryCheck, verify

POLL_S: Final = 60.0
"""The interval at which a node reads the last result for its metrics, and a failed verification is repeated."""

log = structlog.get_logger(__name__)


class DryRuns(Job):
    """The job that periodically verifies that the cluster could be recovered from its checkpoint.

    The result is stored in the replicated `CheckpointRecord`, so that all nodes report it and it survives restarts.
    """

    def __init__(self, access: OriginAccess, checkpoints: Checkpoints, keys: ClusterKeys) -> None:
        self._access = access
        self._checkpoints = checkpoints
        self._keys = keys
        self._clock = access.context.clock
        self._every_s = access.context.settings.recovery.verify_every_s
        self._record = CheckpointRecord()
        wait = every(self._clock, min(POLL_S, self._every_s))
        self.tasks = (BackgroundTask("recovery dry run", self.run_pass, wait, waits_first=True),)

    async def run_pass(self) -> None:
        """Verify the checkpoint if that is due and this node is responsible, and save a damaged section again.

        Raises:
            AmberioError: The verification could not be run, or the repair failed.
        """
        if not self._access.resolver.tiers():
            self._record = CheckpointRecord()
            return
        with suppress(NoQuorum, NotReady):  # the last result stands
            record = self._record = await read_record(self._access.node)
            is_due = record.problems or abs(self._clock.now_ms() - record.verified_ms) >= 1000 * self._every_s
            if record.home and is_due and self._checkpoints.is_responsible():
                await self._repair((await self.run()).damaged)

    async def run(self) -> RecoveryCheck:
        """Verify now that a recovery would work with this node's master keys, and record and return the result.

        Nothing is written to an origin. Problems with the checkpoint are reported in the result.

        Raises:
            AmberioError: The cluster's record of the checkpoint cannot be read or written.
        """
        publisher, random = self._checkpoints.publisher, self._access.context.random
        if not self._checkpoints.is_enabled or (tier := (await publisher.locate())[1]) is None:
            return RecoveryCheck(["no state is saved: that takes recovery.enabled, and a writable exclusive origin"])
        found = await verify(
            tier.origin_bucket, tier.prefix, self._keys.keys, self._access.cache.origins.connector.open, random
        )
        if not found.problems:
            with found.checking():
                await publisher.require_current()
        if found.problems:
            log.error("a recovery would fail", reason=found.problems[0])
        result = partial(replace, verified_ms=self._clock.now_ms(), problems=tuple(found.problems))
        self._record = await change_record(self._access.node, result)
        return found

    def collect(self) -> Iterator[Metric]:
        verified_ms = self._record.verified_ms  # there are no samples before the first dry run
        yield metrics.RECOVERY_PROBLEMS.by({(): len(self._record.problems)} if verified_ms else {})
        yield metrics.RECOVERY_VERIFIED_SECONDS.by({(): verified_ms / 1000} if verified_ms else {})

    async def _repair(self, section: str | None) -> None:
        if section is not None:
            self._checkpoints.publisher.damaged.add(section or SETTINGS)
            await self._checkpoints.save(section or SETTINGS)
