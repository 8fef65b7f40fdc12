"""Ships this node's unshipped registers to the origin in the background, then finalizes them.

The registers themselves are the queue, so it is as durable as they are, and every replica of a slot has it. The first
live node of the slot's replica set ships. If two nodes both believe they are the first, both may ship (`shipper.py`).
The other replicas wait for its report, then ask it for one, then check the origin for what is still unreported, and
finally ship it themselves, unless it is still making progress. Spec: Finalize, Invalidate.

A change that waits for earlier writes (`order/barriers.py`) takes no place among the shipments until it is released.

Each origin has a scheduler of its own (`lanes.py`), which skips the registers of the others.
"""

import asyncio
import contextlib
import math
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

import structlog

from impl.base.errors import AmberioError, NoQuorum, OriginError, OriginThrottled, OriginUnavailable
from impl.base.model import NOTHING_AFTER, Head, Register
from impl.node.context import NodeContext
from impl.node.replica.records import OriginRecords
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.shipping.order.backlog import since_ms
from impl.origin.exclusive.shipping.order.barriers import HeldBack
from impl.origin.exclusive.shipping.refusals import OriginQuarantine
from impl.origin.exclusive.shipping.shipper import Shipper
from impl.origin.remote.client.admission import SMALL_BYTES

POLL_S: Final = 1.0
"""The interval at which a queue without new entries is scanned, for failed shipments and those of other nodes."""
THROUGH_S: Final = 5.0
"""The time for which the shipment of a write-through is left to the node that serves its client."""
REPORT_S: Final = 1.0
"""The time for which a replica waits for another node to report a shipment, before asking that node."""
LEFT_S: Final = 10.0
"""The time for which a replica waits after asking the responsible node, before it probes the origin itself."""
UNCHOSEN_S: Final = 5.0
"""The time for which an accepted but unchosen head is left to its writer, which a full round would interrupt."""
SKIPPED_ROWS_PER_S: Final = 1000
"""The rate at which scans of the queue may read rows that wait for earlier writes, or belong to another origin."""
AWAIT_S: Final = 0.1
CONCURRENCY_MIN: Final = 8
PAUSE_FIRST_S: Final = 0.1
PAUSE_MOST_S: Final = 5.0
AGAIN_FIRST_S: Final = 0.5
AGAIN_MOST_S: Final = 30.0
"""The longest backoff of a path after a failure within the cluster, such as a full disk.

The backoff doubles from AGAIN_FIRST_S, so a path waits about as long as the cause has lasted.
"""

log = structlog.get_logger(__name__)


class _Again(NamedTuple):
    """The monotonic time at which a path is retried, and the backoff that led to that time."""

    at_s: float
    wait_s: float


class WriteBackScheduler:
    """The background shipping of a node's queued writes to one origin, and the later check that they stayed there.

    It handles only the paths for which `is_in_lane` returns true.
    """

    def __init__(
        self,
        context: NodeContext,
        resolver: Resolver,
        shipper: Shipper,
        refusals: OriginQuarantine,
        records: OriginRecords,
        *,
        is_in_lane: Callable[[str], bool],
    ) -> None:
        self._advanced = context.settings.advanced
        self._node_id = context.topology.node_id
        self._locate = context.topology.locate
        self._settings = context.settings.shipping
        self._store = context.store
        self._shipper = shipper
        self._refusals = refusals
        self._resolver = resolver
        self._is_in_lane = is_in_lane
        self._liveness = context.liveness
        self._clock = context.clock
        self._records = records
        self._shipping: dict[str, asyncio.Task[None]] = {}
        self._released: deque[str] = deque()
        self._unheld: dict[str, None] = {}
        """The queued paths that did not wait for earlier writes at the last scan, or have changed since."""
        self._scan_at_s = 0.0
        self._again: dict[str, _Again] = {}
        self._waits_since_s: dict[str, float] = {}
        self._left: set[str] = set()
        self._asked: set[str] = set()
        self._unchosen_since: dict[str, tuple[int, float]] = {}
        self._confirmed_since: dict[str, tuple[int, float]] = {}
        self._pause_s = 0.0
        self._paused_until_s = 0.0
        self._oldest_ms: int | None = None
        # when the queue was last empty, by a monotonic clock; entries of an earlier process may have waited longer
        self._waiting_since_s = context.clock.monotonic_s()
        self._is_left_over = context.store.registers.backlog.registers > 0
        self.failures = 0
        self.finalized = 0
        self.invalidated = 0

    async def close(self) -> None:
        """Cancel shipments in progress; another node, or this one after a restart, ships them."""
        self._released.clear()
        self._paused_until_s = math.inf
        tasks = tuple(self._shipping.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    @property
    def oldest_s(self) -> float:
        """The age of the oldest unshipped head, by the wall clock of the node that wrote it, or 0 if there is none.

        In case that clock was wrong, the age is limited to the time since this node last saw the queue empty.
        """
        if self._oldest_ms is None or not self._store.registers.backlog.registers:
            return 0.0
        age_s = max(0.0, (self._clock.now_ms() - self._oldest_ms) / 1000)
        return age_s if self._is_left_over else min(age_s, self._clock.monotonic_s() - self._waiting_since_s)

    # -- shipping

    async def ship_due(self) -> None:
        """Start a background shipment for each queued path that is due, oldest first.

        The scan stops early if shipping is paused after a failure. While many paths wait for earlier writes, most
        passes look only at the others, and not at the whole queue. Raises InternalError if the queue cannot be read.
        """
        self._store.registers.backlog.grew.clear()
        if self._clock.monotonic_s() >= self._scan_at_s or len(self._unheld) >= self._advanced.shipment_timers_max:
            return await self._scan()
        for path in list(self._unheld):
            if self._shipper.barriers.is_waiting(path):
                self._unheld.pop(path, None)
            elif path in self._unheld and not await self._begin_if_due(path):
                break

    def note(self, path: str, *, is_queued: bool) -> None:
        """Take into account that the register of a path has changed."""
        if not is_queued:
            self._unheld.pop(path, None)
        elif len(self._unheld) < self._advanced.shipment_timers_max:
            self._unheld[path] = None

    async def _begin_if_due(self, path: str) -> bool:
        """Start a path's shipment if it is due, as soon as there is a place. Return False if shipping is paused."""
        if not self._is_due(path):
            return True
        while len(self._shipping) >= self._concurrency(path):
            await asyncio.wait(self._shipping.values(), return_when=asyncio.FIRST_COMPLETED)
        if self._clock.monotonic_s() < self._paused_until_s:
            return False
        if path not in self._shipping:
            self._begin(path, self._is_ours(path))
        return True

    async def _scan(self) -> None:
        after, skipped, self._scan_at_s, self._unheld = NOTHING_AFTER, 0, 0.0, {}
        waiting: set[str] = set()
        # under steady writes the queue has no end, yet what is skipped must get another turn
        for _ in range(self._store.registers.backlog.registers // self._advanced.job_page_rows + 2):
            page = await self._store.queries.unshipped(after, self._advanced.job_page_rows)
            first = await self._store.queries.unshipped(NOTHING_AFTER, 1) if waiting else []
            own = [row for row in page if self._is_in_lane(row.path)]
            skipped += len(page) - len(own)
            if oldest := [row for row in first if self._is_in_lane(row.path)] if waiting else own:
                with contextlib.suppress(AmberioError):  # its shipment reports the error
                    self._oldest_ms = since_ms(await self._store.registers.read(oldest[0].path)) or None
            for row in own:
                waiting.add(row.path)
                if self._shipper.barriers.is_waiting(row.path):
                    skipped += 1
                    continue
                self.note(row.path, is_queued=True)
                if not await self._begin_if_due(row.path):
                    return
            if len(page) < self._advanced.job_page_rows:
                break
            after = page[-1].stamp, page[-1].path
        self._scan_at_s = self._clock.monotonic_s() + skipped / SKIPPED_ROWS_PER_S
        if not waiting:
            self._oldest_ms = None
            self._waiting_since_s, self._is_left_over = self._clock.monotonic_s(), False
        for gone in (self._waits_since_s.keys() | self._again.keys() | self._left | self._asked) - waiting:
            self._waits_since_s.pop(gone, None)
            self._again.pop(gone, None)
            self._left.discard(gone)
            self._asked.discard(gone)
        for gone in self._unchosen_since.keys() - waiting:
            del self._unchosen_since[gone]

    def resume(self, path: str) -> None:
        """Ship a path that has waited for earlier writes, without waiting for the next scan of the queue."""
        self.note(path, is_queued=True)
        if path in self._shipping:  # It is still probing the origin.
            self._shipping[path].add_done_callback(lambda _: self.resume(path))
        elif self._is_ours(path) and not self._is_left_to_client(path):
            self._released.append(path)
            self._begin_released()
        elif path in self._waits_since_s:  # Another node has been waiting too, and goes first.
            self._waits_since_s[path] = self._clock.monotonic_s()

    def _begin_released(self) -> None:
        while self._released and self._clock.monotonic_s() >= self._paused_until_s:
            if len(self._shipping) >= self._concurrency(self._released[0]):
                return
            if (path := self._released.popleft()) not in self._shipping:
                self._begin(path, is_ours=True)
        self._released.clear()  # After a pause, the scan finds them.

    @property
    def ships(self) -> int:
        """The number of shipments that this scheduler has in progress."""
        return len(self._shipping)

    async def until_more(self) -> None:
        """Wait until there may be something to ship and any pause for the origin is over."""
        if not self._resolver.tiers() and not self._store.registers.backlog.registers:
            await self._store.registers.backlog.grew.wait()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(POLL_S):
                await self._store.registers.backlog.grew.wait()
        pause_s = self._paused_until_s - self._clock.monotonic_s()
        if pause_s > 0:
            await self._clock.sleep(pause_s)

    def _concurrency(self, path: str) -> int:
        """Return how many shipments may run. They are twice the link's limit, because each first probes the origin."""
        limit = tier.monitor.link.uploads.limit if (tier := self._resolver.latest(path)) else 1
        return min(max(2 * limit, CONCURRENCY_MIN), self._settings.ship_concurrency)

    def _is_ours(self, path: str) -> bool:
        return self._liveness.first_live(self._locate(path)[1].nodes) == self._node_id

    def _is_left_to_client(self, path: str) -> bool:
        tier = self._resolver.latest(path)
        return tier is not None and tier.mode_of(path) == "write_through"

    def _is_due(self, path: str) -> bool:
        """Return whether it is time to ship a queued path, or to check whether another node has shipped it."""
        if path in self._shipping or self._shipper.barriers.is_waiting(path) or not self._is_in_lane(path):
            return False
        now_s = self._clock.monotonic_s()
        if path in self._again and now_s < self._again[path].at_s:
            return False
        if self._is_ours(path):
            wait_s = THROUGH_S if self._is_left_to_client(path) else 0.0
        else:
            wait_s = LEFT_S if path in self._asked else REPORT_S
        if not wait_s:
            return True
        if path not in self._waits_since_s and len(self._waits_since_s) >= self._advanced.shipment_timers_max:
            return False
        return now_s - self._waits_since_s.setdefault(path, now_s) >= wait_s

    def _begin(self, path: str, is_ours: bool) -> None:
        work = self._ship(path, is_ours) if is_ours or path in self._asked else self._ask(path)
        task = asyncio.get_running_loop().create_task(work)
        self._shipping[path] = task
        task.add_done_callback(partial(self._ended, path))

    def _ended(self, path: str, task: asyncio.Task[None]) -> None:
        del self._shipping[path]
        self._begin_released()

    async def _ask(self, path: str) -> None:
        """Ask the responsible node whether it has shipped a path, because its report may have been lost."""
        self._asked.add(path)
        self._waits_since_s[path] = self._clock.monotonic_s()
        ships = self._liveness.first_live(self._locate(path)[1].nodes)
        if ships is not None and ships != self._node_id:
            await self._records.ask(path, ships)

    async def _ship(self, path: str, is_ours: bool) -> None:
        generation = 0
        try:
            register = await self._store.registers.read(path)
            generation = register.generation
            if not await self._has_origin_in_lane(path, register):
                return
            if 0 < generation <= register.archived:
                return  # it was shipped while the queue was read
            if self._shipper.barriers.has_no_place(path, register):
                return
            if await self._is_under_way(path, register, is_ours):
                self._waits_since_s[path] = self._clock.monotonic_s()
                return
            # the node that should ship may not have this head, if it was down when it was written
            shipped = await self._shipper.ship(path, may_send=is_ours or path in self._left, trusts_record=True)
            if shipped is not None and shipped.generation < generation:
                await self._resolve_if_abandoned(path, generation)
        except HeldBack:
            self._again.pop(path, None)
        except Exception as error:  # a failure of one path must not block the others
            self.failures += 1
            if not isinstance(error, AmberioError):
                log.exception("not shipped", path=path)
            try:
                await self._failed(path, generation, error)
            except AmberioError as second:
                log.warning("could not quarantine", path=path, error=str(second))
        else:
            self._pause_s = 0.0
            self._refusals.shipped(path)
            self._again.pop(path, None)
            self._waits_since_s.pop(path, None)
            if not is_ours:
                self._waits_since_s[path] = self._clock.monotonic_s()
            if shipped is None and len(self._left) < self._advanced.shipment_timers_max:
                self._left.add(path)

    async def await_other_node(self, path: str, head: Head) -> None:
        """Wait while another node is about to ship a large head, because sending it from here too wastes the link."""
        while max(head.stored_bytes, head.queued_bytes) > SMALL_BYTES:
            register = await self._store.registers.read_or_bypass(path)
            if not register.waits_for_origin or register.generation != head.generation:
                return
            if not await self._is_under_way(path, register, self._is_ours(path)):
                return
            await self._clock.sleep(AWAIT_S)

    async def _is_under_way(self, path: str, register: Register, is_ours: bool) -> bool:
        """Return whether to leave a path to another node: the one that is responsible, or that serves its client."""
        tier = self._resolver.latest(path)
        if tier is None or tier.is_directory or (is_ours and tier.mode_of(path) != "write_through"):
            return False
        responsible = None if is_ours else self._liveness.first_live(self._locate(path)[1].nodes)
        if not await self._shipper.running.is_left_to_another(path, tier.id, responsible):
            return False
        return responsible is None or await self._records.ask(path, responsible) >= register.generation

    async def _has_origin_in_lane(self, path: str, register: Register) -> bool:
        """Return whether a register has an origin, and this scheduler is the one for it. Raises NoQuorum.

        The origin is resolved first, because only then does its bucket get a scheduler on this node.
        """
        if register.head is None or not register.head.origin:
            return False
        await self._resolver.find(path, register.head)
        return self._is_in_lane(path)

    async def _resolve_if_abandoned(self, path: str, generation: int) -> None:
        """Run a consensus round for a local head that has been newer than the chosen head for UNCHOSEN_S.

        If its write has failed, no shipment would ever take the head off the queue.
        """
        now_s = self._clock.monotonic_s()
        noted = self._unchosen_since.get(path)
        if noted is not None and noted[0] == generation:
            if now_s - noted[1] >= UNCHOSEN_S:
                await self._shipper.resolve(path)
        elif noted is not None or len(self._unchosen_since) < self._advanced.shipment_timers_max:
            self._unchosen_since[path] = generation, now_s

    async def _failed(self, path: str, generation: int, error: Exception) -> None:
        """Quarantine the head if it is the cause; otherwise pause all shipping, or back off for this path.

        Raises AmberioError.
        """
        if await self._refusals.refused(path, generation, error):
            return
        if isinstance(error, (OriginError, NoQuorum)):
            if isinstance(error, OriginError):
                self._resolver.failed(path, error)
            self._pause(error)
        else:
            log.warning("not shipped", path=path, error=str(error))
            last = self._again.get(path)
            if last is not None or len(self._again) < self._advanced.shipment_timers_max:
                wait_s = AGAIN_FIRST_S if last is None else min(2 * last.wait_s, AGAIN_MOST_S)
                self._again[path] = _Again(self._clock.monotonic_s() + wait_s, wait_s)

    def _pause(self, error: AmberioError) -> None:
        """Pause shipping while the origin is in trouble, for longer each time."""
        now_s = self._clock.monotonic_s()
        if now_s < self._paused_until_s:
            return
        self._pause_s = min(max(2 * self._pause_s, PAUSE_FIRST_S), PAUSE_MOST_S)
        after_s = getattr(error, "after_s", None) or 0.0
        self._paused_until_s = now_s + max(self._pause_s, min(after_s, PAUSE_MOST_S))
        log.warning("shipping pauses", error=str(error), pause_s=round(self._pause_s, 2))

    # -- finalizing

    @property
    def finalize_every_s(self) -> float:
        """The interval at which `finalize_due` should run: a quarter of the request lifetime, or at most a minute."""
        return min(self._settings.request_lifetime_s / 4, 60.0)

    async def finalize_due(self) -> None:
        """Check that the origin still has each head that was recorded as shipped at least a request lifetime ago.

        No older request can overwrite such a head any more, so it is finalized. A missing head is queued again. Raises
        AmberioError if the origin is unavailable or throttles requests, or if the queue cannot be read.
        """
        after = ""
        seen: set[str] = set()
        while True:
            page = await self._store.queries.unfinalized(after, self._advanced.job_page_rows)
            due = []
            for path, archived in page:
                if not await self._may_finalize(path):
                    continue
                seen.add(path)
                now_s = self._clock.monotonic_s()
                since = self._confirmed_since.get(path)
                if since is None or since[0] != archived:
                    if since is not None or len(self._confirmed_since) < self._advanced.grace_timers_max:
                        self._confirmed_since[path] = archived, now_s
                elif now_s - since[1] >= self._settings.request_lifetime_s:
                    due.append((path, archived, now_s - since[1]))
            batch = min(CONCURRENCY_MIN, self._settings.ship_concurrency)
            for first in range(0, len(due), batch):
                await self._finalize_all(due[first : first + batch])
            if len(page) < self._advanced.job_page_rows:
                break
            after = page[-1][0]
        for gone in self._confirmed_since.keys() - seen:
            del self._confirmed_since[gone]

    async def _finalize_all(self, due: list[tuple[str, int, float]]) -> None:
        errors = await asyncio.gather(*(self._finalize(*each) for each in due), return_exceptions=True)
        for (path, _, _), error in zip(due, errors, strict=True):
            if isinstance(error, OriginUnavailable | OriginThrottled):
                raise error
            if error is not None:  # a failure of one path must not block the others
                unexpected = None if isinstance(error, AmberioError) else error
                log.warning("not finalized", path=path, error=str(error), exc_info=unexpected)

    async def _may_finalize(self, path: str) -> bool:
        try:
            return self._is_in_lane(path) and await self._has_origin_in_lane(
                path, await self._store.registers.read(path)
            )
        except AmberioError:
            return path in self._confirmed_since  # a failure of one path must not block the others

    def _is_left_to_another(self, path: str, waited_s: float) -> bool:
        """Return whether to wait for the first live replica to finalize a path, because one probe is enough."""
        return not self._is_ours(path) and waited_s < self._settings.request_lifetime_s + 3 * self.finalize_every_s

    async def _finalize(self, path: str, archived: int, waited_s: float) -> None:
        if self._is_left_to_another(path, waited_s):
            return
        is_held = await self._shipper.finalize(path, archived, waited_s)
        if is_held:
            self.finalized += 1
        elif is_held is False:
            self.invalidated += 1
            log.warning("object missing from the origin; shipping it again", path=path, generation=archived)
