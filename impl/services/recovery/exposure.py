"""The report of what would be lost if the whole site were lost now.

No request is sent to an origin. Anything that cannot be determined is reported as unknown.
"""

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import suppress
from typing import Final

from impl.base.concurrency import each
from impl.base.errors import AmberioError
from impl.base.model import (
    RECENT_WRITES_MAX,
    object_of,
)
from impl.origin.access import OriginAccess
from impl.origin.definition.interface import RoutedNode
from impl.origin.definition.origin import SITE_START
from impl.services.buckets.transfers import Transfers
from impl.services.external_log import ExternalLog
from impl.services.recovery.contents import prefixes_of, section_of
from impl.services.recovery.cuts import listed, modes_in
from impl.services.recovery.layout import VOLUMES
from impl.services.recovery.losses import Exposure, Loss, LossKind, counted, exposure_of
from impl.services.recovery.publisher import url_of
from impl.services.recovery.record import CheckpointRecord, read_record
from impl.services.recovery.service import Checkpoints
from impl.services.stores import require_all_logs

TIMEOUT_S: Final = 5.0
NAMED_MAX: Final = 20
COUNTED_MAX: Final = 1000
"""The maximum number of objects that are counted in one bucket, because counting requires a listing."""


class Exposures:
    """The service that reports which data and settings would be lost if the whole site were lost now."""

    def __init__(
        self,
        access: OriginAccess,
        node: RoutedNode,
        log_tier: ExternalLog | None,
        checkpoints: Checkpoints,
        transfers: Transfers,
    ) -> None:
        self._access = access
        self._log_tier = log_tier
        self._node = node
        self._resolver = access.resolver
        self._checkpoints = checkpoints
        self._transfers = transfers

    async def report(self) -> Exposure:
        """Return the data and settings that are not at an origin, and so would be lost with the site.

        The call takes at most `TIMEOUT_S`, and works without a quorum. Anything that cannot be checked is reported as a
        loss of the kind "unknown".
        """
        sources = {
            "the backlog": self._of_backlogs(),
            "the buckets without an origin": self._of_buckets(),
            "the log": self._of_log(),
            "the cluster's state": self._of_state(),
        }
        found, (url, verified_ms) = await asyncio.gather(
            asyncio.gather(*map(_collected, sources, sources.values())), self._home()
        )
        return exposure_of([loss for losses in found for loss in losses], url, verified_ms)

    async def _home(self) -> tuple[str | None, int]:
        with suppress(AmberioError, TimeoutError):  # `_of_state` reports it
            async with asyncio.timeout(TIMEOUT_S):
                if self._checkpoints.is_enabled:
                    record, tier = await self._checkpoints.publisher.locate()
                    return url_of(tier) if tier else None, record.verified_ms
        return None, 0

    async def _of_backlogs(self) -> AsyncIterator[Loss]:
        by_node, failures = await self._access.backlogs.of_nodes()
        waiting = [(one.waiting, one.more_waiting) for one in by_node.values()]
        refused = [(one.quarantined, one.more_quarantined) for one in by_node.values()]
        for loss in (
            self._merged("unshipped", "not shipped yet", waiting),
            self._merged("quarantined", "quarantined", refused),
        ):
            if loss.objects:
                yield loss
        if not self._access.backlogs.sees_all(by_node):
            reason = next(iter(failures.values()), "no answer")
            yield Loss("unknown", f"the backlog of {', '.join(sorted(failures))}: {reason}", is_exact=False)
        elif cause := await self._transfers.transferrer.why_late():
            yield Loss("unknown", f"recent changes that a late request may undo: {cause}", is_exact=False)

    def _merged(self, kind: LossKind, what: str, reports: Sequence[tuple[Mapping[str, int], int]]) -> Loss:
        """Merge the nodes' backlogs into one loss, counting each object once although several replicas report it.

        Each report is a pair: the time in milliseconds since which each path has waited, and the number of further
        paths that are not named.
        """
        named = {object_of(path) for since_ms, _ in reports for path in since_ms}
        objects = max([len(named), *(len(set(map(object_of, since_ms))) + more for since_ms, more in reports)])
        is_exact = not any(more for _, more in reports)
        seconds = self._age_s(min((time_ms for since_ms, _ in reports for time_ms in since_ms.values()), default=0))
        return Loss(kind, f"{counted(objects, is_exact)} {what}", objects, seconds, is_exact)

    async def _of_buckets(self) -> AsyncIterator[Loss]:
        """Yield the losses for objects that have no origin or are still being transferred.

        The scan skips from one top-level prefix to the next, so it also finds objects that are in no bucket.
        """
        if await self._transfers.progress(""):
            yield Loss("transfer", "objects that the default origin is still receiving", is_exact=False)
        for bucket, (origin, _) in list(self._resolver.attached.items()):
            if origin.transfer:
                yield Loss("transfer", f"objects of {bucket} that are still being transferred", is_exact=False)
        lister, after, outside, named = self._access.registers.requests.lister, None, 0, 0
        while outside < COUNTED_MAX and (first := (await lister.page("", 1, after, False, with_older=True)).items):
            (path, head), (bucket, slash, _) = first[0], first[0][0].partition("/")
            after = max(path, f"{bucket}/\U0010ffff") if slash else path
            if named == NAMED_MAX:
                yield Loss("unknown", f"the buckets from {bucket} on were not checked", is_exact=False)
                break
            if not slash:
                outside += not head.origin
            elif not {"none", "log"}.isdisjoint(await modes_in(self._node, self._resolver, bucket)):
                page = await lister.page(f"{bucket}/", COUNTED_MAX, None, False, with_older=True)
                objects, is_exact = sum(not head.origin for _, head in page.items), page.next_after is None
                if objects or not is_exact:
                    named += 1
                    text = f"{counted(objects, is_exact)} of {bucket} without an origin"
                    yield Loss("no_origin", text, objects, is_exact=is_exact)
        if outside:
            is_exact = outside < COUNTED_MAX
            yield Loss("no_origin", f"{counted(outside, is_exact)} outside buckets", outside, is_exact=is_exact)

    async def _of_log(self) -> AsyncIterator[Loss]:
        if (log := self._log_tier) and (entries := await log.last_seq() - log.shipped_seq) > 0:
            yield Loss("log", f"{entries} entries of the log not shipped yet", entries, log.lag_s)
        await require_all_logs(self._node)

    async def _of_state(self) -> AsyncIterator[Loss]:
        record = await read_record(self._node)
        for origin in await self._checkpoints.publisher.markers.pending() if self._checkpoints.is_enabled else ():
            yield Loss(
                "state",
                f"revocations of keys, if you recovered from the outdated checkpoint at {origin.location.url}; delete "
                f"{SITE_START} there, and run `amberio cluster checkpoint --forget-outdated`",
            )
        if not self._checkpoints.is_enabled or not record.published.digests:
            has_origin = record.home or await self._checkpoints.publisher.writable()
            reason = "they are not saved yet" if has_origin else "no exclusive origin keeps them"
            reason = reason if self._checkpoints.is_enabled else "recovery.enabled is false"
            yield Loss("state", f"all settings, accounts, tables and volumes: {reason}")
            return
        for problem in (*(f"{old} (as of the last dry run)" for old in record.problems), *self._resolver.fenced()):
            yield Loss("state", f"a recovery would fail: {problem}")
        for name in (*await self._checkpoints.sections(record), VOLUMES):
            saved, now = record.published.digests.get(name, ""), await self._checkpoints.cut(name).digest(record)
            if saved.split()[:1] != now.split()[:1]:  # the rest is this node's configuration
                since_ms = await self._first_change_ms(name, record)
                yield Loss("state", f"changes of the {name} not saved yet", seconds=self._age_s(since_ms))
            elif not now and name != VOLUMES and (await self._node.list(prefixes_of(name)[0], 1, None, False)).items:
                yield Loss("state", f"the {name}, whose files have no origin")

    async def _first_change_ms(self, section: str, record: CheckpointRecord) -> int:
        """Return the time of a section's oldest unsaved change, or the time of its last save if that is unknown."""
        node, taken_ms = self._node.stores()[0], record.published.taken_ms.get(section, 0)
        heads = {path: head for prefix in prefixes_of(section) for path, head in (await listed(node, prefix)).items()}
        changed = [
            path for path, head in heads.items() if head.updated_at_ms >= taken_ms and section_of(path) == section
        ]
        times = []
        for head in filter(None, await each(node.head, changed) if len(changed) <= COUNTED_MAX else ()):
            later = [write.at_ms for write in head.recent if write.at_ms >= taken_ms]
            times += later if len(later) < RECENT_WRITES_MAX else [taken_ms]
        return min(times, default=taken_ms)

    def _age_s(self, since_ms: int) -> float | None:
        return max(0, self._access.context.clock.now_ms() - since_ms) / 1000 if since_ms else None


async def _collected(what: str, losses: AsyncIterator[Loss]) -> list[Loss]:
    found = []
    try:
        async with asyncio.timeout(TIMEOUT_S):
            while loss := await anext(losses, None):
                found.append(loss)
    except (AmberioError, TimeoutError) as error:
        found.append(
            Loss("unknown", f"{what} could not be checked: {str(error) or 'it takes too long'}", is_exact=False)
        )
    return found
