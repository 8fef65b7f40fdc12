"""Evicts what clean objects take in the registers: first their inline bodies, then the registers themselves.

Both are changes of the register, so they free space on all replicas. A body becomes a reference to a part that no disk
has, in the same generation; from then on it is like any evicted part (spec: Evict of Tiering.tla). A register becomes a
tombstone that does not hide the origin's object, and is collected at once (spec: Forget of Lookup.tla).

A register is the only record of its write ids. It is therefore kept for as long after its last write as a tombstone
is, `healing.tombstone_grace_s`, so that a retry within that time is recognised.

Each kind has a hand that goes round the paths, as in CLOCK, and stops as soon as enough is freed. It needs no reference
bits: what is read again returns to the page cache, which knows what is popular.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final, Literal

from impl.base.errors import AmberioError
from impl.base.model import FOREIGN, NULL_VERSION, Head, Register, attribute, is_version
from impl.base.summary import STORAGE_CLASS
from impl.node.context import NodeContext
from impl.node.coordinator.coordinator import Coordinator
from impl.node.coordinator.reader import Reader
from impl.origin.exclusive.eviction.confirmation import Confirmation
from impl.origin.exclusive.eviction.usage import heads_below
from impl.origin.exclusive.reading.known import KnownKeys, evicted_state
from impl.origin.exclusive.reading.trace import LookupTrace
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.shipping.stores.nested_keys import NestedKeys
from impl.origin.exclusive.tier import OPAQUE_START, OriginTier
from impl.origin.remote.bucket import labels
from impl.origin.remote.bucket.interface import OriginEntry
from impl.protocol.lineage import is_multipart, only_creates, own_operations
from impl.protocol.operations import Condition, Evict, Forget, Put
from impl.protocol.tiering import UNNAMED, eviction_of, names_write
from impl.protocol.versions import has_history
from impl.storage.footprint import PART_REF_BYTES, inline_bytes, is_clean

Kind = Literal["bodies", "registers"]
Select = Callable[[str], bool]

PAGE_PAUSE_S: Final = 0.005


class RowEvictor:
    """The component that evicts the inline bodies, and the whole registers, of objects that their origins have.

    It scans the registers that this node replicates. The attribute `evicted` counts the evictions of each kind.
    """

    def __init__(
        self,
        context: NodeContext,
        resolver: Resolver,
        confirmation: Confirmation,
        reader: Reader,
        coordinator: Coordinator,
        known: KnownKeys,
        nested_keys: NestedKeys,
    ) -> None:
        self._nested_keys = nested_keys
        self._known = known
        self._context = context
        self._advanced = context.settings.advanced
        self._trace = LookupTrace(context)
        self._resolver = resolver
        self._confirmation = confirmation
        self._reader = reader
        self._coordinator = coordinator
        self._hands: dict[Kind, str] = {"bodies": "", "registers": ""}
        self._final_since: dict[str, tuple[int, float]] = {}
        self.evicted: dict[Kind, int] = {"bodies": 0, "registers": 0}
        self.evicted_bytes = 0

    async def evict(self, kind: Kind, is_enough: Callable[[], bool], select: Select) -> None:
        """Evict inline bodies or registers of the selected paths, until `is_enough` returns true.

        The scan continues where the last call stopped, and goes round all paths at most once. Raises InternalError if
        the node's database cannot be read.
        """
        began_at, has_wrapped = self._hands[kind], False
        while not is_enough() and not (has_wrapped and self._hands[kind] >= began_at):
            after = await self._evict_page(kind, self._hands[kind], is_enough, select)
            self._hands[kind] = after or ""
            if after is None and has_wrapped:
                return
            has_wrapped |= after is None

    async def evict_below(self, prefix: str, select: Select) -> None:
        """Evict the inline bodies of all selected paths below a prefix, as far as their origins have them.

        `select` must reject paths outside the prefix. Raises InternalError if the node's database cannot be read.
        """
        after: str | None = prefix[:-1]
        while after is not None and (after < prefix or after.startswith(prefix)):
            after = await self._evict_page("bodies", after, lambda: False, select)

    async def forget_imports(self, prefix: str, select: Select) -> None:
        """Evict the selected registers below a prefix that hold only an unchanged import from the origin.

        Raises AmberioError if a register cannot be read or written.
        """

        def is_import(path: str, head: Head) -> bool:
            return head.is_imported and not head.deleted and head.lineage is None and self._comes_back(path, head)

        async def forget(path: str) -> None:
            if (head := await self._reader.head(path)) is not None and is_import(path, head):
                await self._drop(path, head, None)

        async for page in heads_below(self._context, prefix, self._advanced.job_concurrency):
            due = [path for path, head in page if select(path) and is_import(path, head)]
            for error in filter(None, await asyncio.gather(*map(forget, due), return_exceptions=True)):
                raise error

    def changed(self, path: str, register: Register) -> None:
        """Start or cancel the timer after which a register may be evicted. Call this after each change to it.

        The timer starts when the head is finalized, which means that no older request can still reach the origin,
        and its write ids may be forgotten.
        """
        if register.head is None or not _is_final(register) or self._may_be_retried(register.head):
            self._final_since.pop(path, None)
        elif (known := self._final_since.get(path)) is None or known[0] != register.generation:
            self._final_since.pop(path, None)
            if len(self._final_since) < self._advanced.grace_timers_max and self._comes_back(path, register.head):
                self._final_since[path] = register.generation, self._context.clock.monotonic_s()

    async def _evict_page(self, kind: Kind, after: str, is_enough: Callable[[], bool], select: Select) -> str | None:
        """Evict from one page of registers, and return the path after which to continue, or None at the end."""
        page = await self._context.store.queries.footprint_page(after, self._advanced.scan_page_rows)
        may_go = self._has_body if kind == "bodies" else self._may_drop
        due = {
            row.path: _identity(row.register.head)
            for row in page.intact
            if self._is_candidate(row.path, row.register) and select(row.path) and may_go(row.path, row.register)
        }
        heads: dict[str, Head] = {}

        async def read(path: str) -> None:  # ours may be a head of the same generation that was not chosen
            if (head := await self._reader.head(path)) is not None and _identity(head) == due[path]:
                heads[path] = head

        await self._for_each(list(due), read, is_enough)
        objects = {path: head for path, head in heads.items() if not head.deleted}
        confirmed = await self._confirmation.confirm(objects, trusts_recent=False)

        async def evict(path: str) -> None:
            if isinstance(entry := confirmed.get(path), str):
                return
            await (self._evict_body(path, heads[path]) if kind == "bodies" else self._drop(path, heads[path], entry))

        stopped_at = await self._for_each(sorted(heads), evict, is_enough)
        await self._context.clock.sleep(PAGE_PAUSE_S)
        return stopped_at or page.next_after

    async def _for_each(
        self, paths: list[str], work: Callable[[str], Awaitable[None]], is_enough: Callable[[], bool]
    ) -> str | None:
        """Run `work` for batches of paths, ignoring each AmberioError, until `is_enough` returns true.

        Returns the last path that was handled by then, or None if all paths together were not enough.
        """

        async def attempt(path: str) -> None:
            with suppress(AmberioError):  # one path must not hold up the others, and the hand comes round again
                await work(path)

        for first in range(0, len(paths), self._advanced.job_concurrency):
            batch = paths[first : first + self._advanced.job_concurrency]
            await asyncio.gather(*map(attempt, batch))
            if is_enough():
                return batch[-1]
        return None

    def _is_candidate(self, path: str, register: Register) -> bool:
        """Return whether a register holds a cached object without versions that its origin safely has.

        A slot without a quorum is skipped, because each of its paths would take a whole timeout.
        """
        context, head = self._context, register.head
        if head is None or has_history(head) or register.quarantined is not None:
            return False
        group = context.topology.locate(path)[1]
        has_quorum = group.is_quorum({node for node in group.nodes if context.liveness.first_live((node,))})
        is_safe = head.is_imported or self._confirmation.may_evict(path, register)
        return context.settings.shipping.is_cache(head.origin) and is_safe and has_quorum

    def _has_body(self, path: str, register: Register) -> bool:
        """Return whether a register has an inline body that is worth evicting.

        The body of an erasure-coded path is not, because it would be fetched again to become a stripe.
        """
        is_coded = self._context.settings.bodies.code_of(path) is not None
        return register.head is not None and inline_bytes(register.head) > PART_REF_BYTES and not is_coded

    def _may_drop(self, path: str, register: Register) -> bool:
        """Return whether a whole register may be evicted now.

        The register must outlast the lookups and listings that began before its last shipment (Forget in Lookup.tla),
        and those of its requests that could replace an object (NamesNoBytes in TieringMC.tla).
        """
        head, settings = register.head, self._context.settings.shipping
        if head is None or attribute(head.attributes, FOREIGN):
            return False
        if not head.deleted and self._resolver.is_pinned(path):
            return False
        if head.is_imported and head.lineage is None:
            return self._comes_back(path, head)
        self.changed(path, register)  # it may be older than this process
        if path not in self._final_since or (tier := self._resolver.latest(path)) is None:
            return False
        is_harmless = only_creates(head) and self._confirmation.checks_conditions(path, head, own_operations(head))
        requests_s = settings.lookup_lifetime_s + (0 if is_harmless else settings.request_lifetime_s)
        wait_s = max(requests_s, tier.list_lifetime_s(settings))
        return self._context.clock.monotonic_s() - self._final_since[path][1] >= wait_s

    def _may_be_retried(self, head: Head) -> bool:
        """Return whether a head has the id of a client's write, and was written within the window for retries.

        The wall clock is used because timers are few, and begin again at each start.
        """
        window_ms = 1000 * self._context.settings.healing.tombstone_grace_s
        return head.write_ids is not None and self._context.clock.now_ms() - head.recent[-1].at_ms < window_ms

    def _comes_back(self, path: str, head: Head) -> bool:
        """Return whether a lookup would recreate this head from the object that was shipped or imported."""
        tier = self._resolver.latest(path)
        if tier is None or tier.origin.lookups == "none":
            return False
        if head.index is not None or is_version(path):
            return False
        if head.deleted or head.version_ids != (NULL_VERSION,):
            return not head.version_ids
        if head.is_imported:  # later changes of it are not shipped
            return head.recent[-1].is_put
        is_exact = not names_write(UNNAMED, head.recent[-1])  # The earliest labels lack most attributes.
        return is_exact and not labels.has_state(head.attributes)

    async def _evict_body(self, path: str, head: Head) -> None:
        if head.body is None or has_history(head):
            return
        if head.is_imported or await self._context.store.registers.inspect(path, partial(self._lets_go, path, head)):
            await self._coordinator.run(path, Evict(head.generation))
            self.evicted["bodies"] += 1
            self.evicted_bytes += len(head.body)

    async def _drop(self, path: str, head: Head, entry: OriginEntry | None) -> None:
        """Evict a path's register, provided that a lookup would recreate its head.

        `entry` is the origin's object. It is None for a tombstone, or if the head is to be looked up again in any case.
        """
        context, route = self._context, await self._resolver.route(path)
        tier = route.lookup if route.lookup and route.lookup.id == head.origin and not route.transfer else None
        if tier is None or not self._comes_back(path, head) or (entry and not _stands_for(tier, entry, head)):
            self._final_since.pop(path, None)  # for those that can use a timer
            return
        if entry and self._resolver.is_pinned(path):  # The route may have shown a new pin.
            return
        if entry and not _is_listed_as(entry, head):
            await self._record_opaque_entry(tier, entry)
        if not head.deleted and not head.is_imported:
            await self._nested_keys.before_eviction(tier, path)
        is_unchanged = partial(self._is_unchanged, path, head)
        if not (published := await self._known.record_register(tier, path, evicted_state(head, entry), is_unchanged)):
            return
        if head.is_imported or await context.store.registers.inspect(path, partial(self._lets_go, path, head)):
            same = Condition("generation_is", generation=head.generation)
            write_id = f"evict-{context.random.token()}"
            change = Evict(head.generation) if head.deleted else Forget(write_id, same, context.clock.now_ms())
            if (final := self._final_since.get(path)) and final[0] == head.generation:
                lifetime_s = tier.list_lifetime_s(context.settings.shipping)
                self._trace.forget(path, head, published, context.clock.monotonic_s() - final[1], lifetime_s)
            left = (await self._coordinator.run(path, change)).result.head
            self.evicted["registers"] += left is not None and left.is_dropped

    async def _is_unchanged(self, path: str, head: Head) -> bool:
        return _identity(await self._reader.head(path)) == _identity(head)

    async def _record_opaque_entry(self, tier: OriginTier, entry: OriginEntry) -> None:
        """Ensure that lists look up an entry which differs from its head (opaque.py)."""
        if is_multipart(entry.etag) and 0 < await tier.exclusive_since_ms(self._reader) < entry.modified_at_ms:
            return
        if not await tier.has_opaque_entries(self._reader):
            write_id, now_ms = self._context.random.token(), self._context.clock.now_ms()
            put = Put(write_id, Condition("absent"), etag="opaque", updated_at_ms=now_ms, body=b"")
            await self._coordinator.run(OPAQUE_START + tier.id, put)

    def _lets_go(self, path: str, head: Head, register: Register) -> bool:
        if register.head is None or register.head.recent != head.recent:
            return False
        if not self._confirmation.may_evict(path, register):
            return False
        self._context.tracer.emit(eviction_of(path, register, is_uploading=False))
        return True


def _stands_for(tier: OriginTier, entry: OriginEntry, head: Head) -> bool:
    """Return whether lookups and lists would recreate this head from the origin's object.

    They trust only the labels that were written during the current attachment.
    """
    if head.is_imported and _is_listed_as(entry, head):
        return True
    return tier.may_be_own(entry.modified_at_ms) and not tier.has_other_bytes(
        entry.etag, head.etag or "", head.attributes
    )


def _is_listed_as(entry: OriginEntry, head: Head) -> bool:
    is_plain = not labels.trailer(head) and attribute(head.attributes, STORAGE_CLASS) in ("", entry.storage_class)
    return entry.etag == head.etag and is_plain


def _identity(head: Head | None) -> tuple[int, str] | None:
    """Return the generation and the admitted origin ETag, by which two copies of a head are compared.

    The generation alone is not enough, because a replica may have missed an admission, which keeps the generation.
    """
    return None if head is None else (head.generation, head.origin_etag)


def _is_final(register: Register) -> bool:
    """Return whether the wait before a register's eviction can begin, because its shipment is finalized.

    An import has no shipment on record. It needs that wait only if it has replaced a write of this cluster.
    """
    if register.head is not None and register.head.is_imported:
        return register.head.lineage is not None
    return register.is_finalized and is_clean(register)
