"""The background transfers of objects that follow when an exclusive origin is attached, changed or detached.

The field `transfer` of a bucket's origin says which transfer is pending. The default origin, which has the bucket name
"" here, needs a transfer whenever the section `archive` of the configuration gets another location or other modes.
Progress is kept in a register, so any node can continue a transfer. A transfer ends after a pass in which no path has
failed.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import Final
from zlib import crc32

import msgspec
import structlog
from msgspec.structs import replace

from impl.base.background import BackgroundTask, Job, every
from impl.base.environment import Clock
from impl.base.errors import AmberioError, NoQuorum, NotReady
from impl.base.model import BUCKETS_START, SYSTEM_START
from impl.node.interface import ObjectNode
from impl.origin.definition.interface import RoutedNode
from impl.origin.definition.origin import Origin, origin_of
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.transfer.transferrer import STALE_OBJECTS, STALE_RECORDS, Transferrer, TransferStep
from impl.protocol.operations import NO_CONDITION
from impl.services.buckets.origins import Attachments
from impl.services.registers import is_ours, live_head, walk

PROGRESS_START: Final = SYSTEM_START + "transfers/"
EVERY_S: Final = 1.0
SEARCH_EVERY_S: Final = 60.0
"""The interval at which a node lists all buckets to discover origins of which it was not notified."""
RETRY_S_MAX: Final = 60.0
FAILED_MAX: Final = 20
REASON_CHARS_MAX: Final = 500

log = structlog.get_logger(__name__)


class TransferProgress(msgspec.Struct, frozen=True):
    """The progress of the current pass of a transfer of objects to or from an origin.

    `goal` identifies the transfer. `after` is the last path that the pass has handled. `objects` and `size_bytes` count
    what is already in place. `failed` maps the first few paths that could not be transferred to the reasons. `trouble`
    is the error that keeps the whole pass from advancing, or "".
    """

    goal: str = ""
    after: str | None = None
    objects: int = 0
    size_bytes: int = 0
    failed: dict[str, str] = {}
    trouble: str = ""
    is_done: bool = False

    @property
    def obstacles(self) -> list[str]:
        """The reasons why the transfer cannot finish, as one line of text each."""
        return [*filter(None, (self.trouble,)), *(f"{path}: {why}" for path, why in self.failed.items())]


class TransferStatus:
    """Read-only access to the stored progress of transfers between buckets and their origins."""

    def __init__(self, node: ObjectNode, resolver: Resolver) -> None:
        self._node = node
        self._resolver = resolver

    async def progress(self, name: str) -> TransferProgress | None:
        """Return the progress of a bucket's transfer to or from its origin, or None if none is pending.

        Args:
            name: The name of the bucket, or "" for the default origin.

        Raises:
            NoQuorum: Too few replicas responded.
        """
        goal = _goal_of(origin_of(await self._node.head(BUCKETS_START + name))) if name else self._default_goal()
        if name and not goal:
            return None
        head = await live_head(self._node, PROGRESS_START + name)
        if head is None or head.body is None:
            return TransferProgress(goal) if goal else None
        found = msgspec.json.decode(head.body, type=TransferProgress)
        return TransferProgress(goal) if found.goal != goal else None if found.is_done else found

    def _default_goal(self) -> str:
        if (tier := self._resolver.default) is None:
            return ""
        return f"{tier.id} {crc32(msgspec.json.encode((tier.origin.mode, tier.origin.rules))):08x}"


class Transfers(Job):
    """The job that runs the pending transfers between buckets and origins that are assigned to this node.

    Each transfer has its own task, so that a slow origin does not delay another.

    Args:
        request_s: A duration that is longer than any write can take.
        before_end: Awaited with the bucket's name before its transfer is recorded as complete.
    """

    def __init__(
        self,
        node: RoutedNode,
        attachments: Attachments,
        transferrer: Transferrer,
        clock: Clock,
        request_s: float,
        before_end: Callable[[str], Awaitable[None]],
    ) -> None:
        self._node = node
        self._attachments = attachments
        self.transferrer = transferrer
        self._resolver = transferrer.resolver
        self.progress = TransferStatus(node, self._resolver).progress
        self._clock = clock
        self._request_s = request_s
        self._running: dict[str, BackgroundTask] = {}
        self._before_end = before_end
        """A hook that waits until the cluster's checkpoint no longer needs the origin that a bucket is leaving."""
        self._search_at_s = 0.0
        self._default: TransferProgress | None = None
        self.tasks = (BackgroundTask("transfers", self.run_pass, every(clock, EVERY_S), waits_first=True),)

    async def close(self) -> None:
        await super().close()
        for task in self._running.values():
            await task.close()

    def problems(self) -> Sequence[str]:
        """Return a message for the health check if the transfer to the default origin is blocked."""
        reasons = self._default.obstacles if self._default else []
        return [f"objects from before the section `archive` was changed are not in place: {why}" for why in reasons[:1]]

    async def run_pass(self) -> None:
        """Start a task for each pending transfer that is assigned to this node, and stop all other transfer tasks."""
        if self._node.no_quorum() is not None:
            return
        with suppress(NoQuorum, NotReady):  # the usual state of a cluster that is starting
            await self._search()
        due = [name for name, (origin, _) in self._resolver.attached.items() if origin.transfer]
        due = [name for name in due + [""] * bool(self._default) if is_ours(self._node, PROGRESS_START + name)]
        for name in [name for name in self._running if name not in due]:
            await self._running.pop(name).close()
        for name in (name for name in due if name not in self._running):
            wait = every(self._clock, EVERY_S)
            self._running[name] = BackgroundTask("transfer", partial(self._transfer, name), wait, waits_first=False)
            self._running[name].start()

    async def _search(self) -> None:
        if self._default is not None or not self._search_at_s:
            self._default = await self.progress("")
        if self._clock.monotonic_s() >= self._search_at_s:
            async for path, head in walk(self._node.stores()[0], BUCKETS_START):
                if origin_of(head):
                    await self._resolver.route(f"{path.removeprefix(BUCKETS_START)}/")
            self._search_at_s = self._clock.monotonic_s() + SEARCH_EVERY_S

    async def _transfer(self, name: str) -> None:
        retry_s, goal = EVERY_S, None
        while (progress := await self.progress(name)) is not None:
            if goal != progress.goal and progress.goal.endswith(("leave", "abandon")):
                await self._clock.sleep(self._request_s)  # until no lookup can import an object any more
            goal, progress = progress.goal, await self._advanced(name, progress)
            if progress.is_done and name:
                await self._attachments.end_transfer(name, partial(_has_goal, goal))
                await self._node.delete(PROGRESS_START + name, condition=NO_CONDITION, write_id=None)
                await self._resolver.route(f"{name}/")
                return
            body = msgspec.json.encode(progress)
            await self._node.put(PROGRESS_START + name, body, condition=NO_CONDITION, write_id=None, content_type="")
            if progress.trouble or (progress.failed and progress.after is None):
                await self._clock.sleep(retry_s)
                retry_s = min(1.5 * retry_s, RETRY_S_MAX)

    async def _advanced(self, name: str, progress: TransferProgress) -> TransferProgress:
        if name and (origin := origin_of(await self._node.head(BUCKETS_START + name))) and origin.is_transferred:
            return replace(progress, is_done=True)
        before = progress if progress.after else TransferProgress()
        try:
            step = await self._step(name, progress)
            if name and step.next_after is None and not (before.failed or step.failed):
                await self._before_end(name)
        except AmberioError as error:
            return replace(progress, trouble=str(error)[:REASON_CHARS_MAX])
        failed = {
            path: why[:REASON_CHARS_MAX] for path, why in islice((before.failed | step.failed).items(), FAILED_MAX)
        }
        objects, size_bytes = before.objects + step.objects, before.size_bytes + step.size_bytes
        if step.objects or step.failed:
            log.info("transferred", bucket=name, objects=objects, size_bytes=size_bytes, failed=len(step.failed))
        is_done = step.next_after is None and not failed
        return TransferProgress(progress.goal, step.next_after, objects, size_bytes, failed, is_done=is_done)

    async def _step(self, name: str, progress: TransferProgress) -> TransferStep:
        """Run the next step of a transfer: first over the objects, then over stale copies in the default origin.

        Stale copies are removed only after "fetch" and "leave". After "abandon", they may be the last copies.
        """
        if progress.after and progress.after.startswith((STALE_OBJECTS, STALE_RECORDS)):
            bucket, _ = await self._attachments.get(name)
            with_records = bool(bucket.versioning) and not progress.failed  # it reads those of all buckets
            return await self.transferrer.stale_step(name, progress.after, with_records=with_records)
        step = await self.transferrer.step(name, progress.after)
        if step.next_after is None and self._resolver.default and progress.goal.endswith(("fetch", "leave")):
            return replace(step, next_after=STALE_OBJECTS)
        return step


def _goal_of(origin: Origin | None) -> str:
    return f"{origin.id} {origin.transfer}" if origin and origin.transfer else ""


def _has_goal(goal: str, origin: Origin) -> bool:
    return _goal_of(origin) == goal
