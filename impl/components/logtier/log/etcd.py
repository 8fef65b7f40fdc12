"""An ordered log in etcd, and so as durable and as available as a majority of its members.

One key has the log's state. Every change is a transaction whose condition is that this key still has the value that
the writer read, and no value occurs twice. So sequence numbers are dense, and a transaction takes effect at most once,
however often and however late it arrives. A writer that got no response sends it again. If the condition then fails,
the next batch in the log shows whether that is its own; if not, its own never will be appended.

The batches also show which stripes were written since a proposal's `read_at`, so stripes need no keys, and an append is
at most three operations. docs/use/log-tier.md#stored-formats lists the keys.
"""

import asyncio
import contextlib
import secrets
from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate
from typing import Final, NamedTuple, TypeVar

import msgspec
import structlog
from awscrt.checksums import crc32c
from msgspec.structs import replace

from impl.base.environment import Clock
from impl.base.errors import AmberioError, OutcomeUnknown
from impl.components.logtier.errors import LogGap, LogUnavailable
from impl.components.logtier.log.interface import BLIND, CONFLICT, FULL, AppendRequest, FetchedEntries, LogWatermarks
from impl.components.logtier.settings import LogEtcdSettings
from impl.config.schema import KIB
from impl.etcd.client import EtcdClient, EtcdError, EtcdFull, KeyValue, Message, delete, get, has_value, put

FORMAT: Final = 1
INLINE_BYTES_MAX: Final = 64 * KIB
"""The maximum size of a batch's payloads that is stored within the batch itself.

Larger payloads are uploaded first, so that a transaction that loses to another node's is cheap to repeat.
"""
CHUNK_BYTES: Final = 1280 * KIB
"""The size of the chunks in which large payloads are uploaded. etcd accepts requests of up to 1.5 MiB."""
PAGE_BATCHES: Final = 32
"""The number of batches that one request reads, chosen to keep the response below its limit of 4 MiB."""
_NO_SPACE: Final = (
    "run `etcdctl compact`, `defrag` and `alarm disarm`, or set log.etcd.maintain (docs/use/log-tier.md#etcd)"
)
_TOO_SLOW: Final = "the log in etcd could not be changed within log.timeout_s: etcd is slow, or other nodes came first"

T = TypeVar("T")
log = structlog.get_logger(__name__)


class _State(msgspec.Struct, frozen=True, array_like=True):
    """The value of the log's state key in etcd.

    `token` is the id of the last entry, and `total_bytes` is the size of all payloads ever appended. `holder` keeps the
    lease until `renewals` has not changed for `lease_s` seconds.
    """

    marks: LogWatermarks = LogWatermarks()
    token: int = 0
    total_bytes: int = 0
    holder: str = ""
    renewals: int = 0
    lease_s: float = 0.0


class _Entry(msgspec.Struct, frozen=True, array_like=True):
    """An entry in a batch, with its payload at `offset` in the batch's body. `stripe` is BLIND if unconditional."""

    token: int
    stripe: int
    offset: int
    size_bytes: int


class _Body(msgspec.Struct, frozen=True, array_like=True):
    """The payloads of a batch, stored either in `inline` or under `chunks` separate keys.

    `base` is the log's last sequence number when the chunks were uploaded.
    """

    id: str
    base: int
    chunks: int
    inline: bytes


class _Batch(msgspec.Struct, frozen=True, array_like=True):
    """The entries of one append, which follow the entry with the sequence number `after`.

    `previous` is the token of that entry, and `before_bytes` is the size of all payloads up to and including it.
    """

    after: int
    previous: int
    before_bytes: int
    entries: list[_Entry]
    body: _Body

    @property
    def last(self) -> int:
        return self.after + len(self.entries)


class _View(NamedTuple):
    """The log at one instant: its state, the value that encodes it, and the next batches after some entry."""

    state: _State
    value: bytes | None
    batches: list[_Batch]


class EtcdLog:
    """An `OrderedLog` that is stored in etcd, under keys that begin with `/NAME/log/`.

    The constructor raises ConfigError for unusable settings. The methods raise LogGap if etcd has lost an entry that
    this client has seen, or if a key that they read is missing or corrupt.
    """

    def __init__(self, settings: LogEtcdSettings, name: str, timeout_s: float, clock: Clock) -> None:
        self._client = EtcdClient(settings, "log.etcd", timeout_s)
        self._maintains = settings.maintain
        self._prefix = f"/{name}/log/"
        self._state_key = f"{self._prefix}state".encode()
        self._timeout_s = timeout_s
        self._clock = clock
        self._seen = _State()
        """The state with the most entries that this client has seen. Every later state must continue it."""
        self._lease_seen = (("", 0), 0.0)
        """The lease's holder and renewal count, with the monotonic time at which this client first saw that pair."""
        self._announced = 0
        self._grown = asyncio.Event()
        self._watch: tuple[str, asyncio.Task[None]] | None = None

    async def append(self, proposals: Sequence[AppendRequest], bytes_max: int) -> list[int]:
        with self._translated(is_write=False):
            end_s = self._clock.monotonic_s() + self._timeout_s
            responses = None
            while responses is None:
                responses = await self._append(proposals, bytes_max, end_s)
            return responses

    async def fetch(self, after: int, bytes_max: int) -> FetchedEntries:
        with self._translated(is_write=False):
            state, _, batches = await self._read(after, PAGE_BATCHES if bytes_max else 1)
            if not state.marks.trimmed <= after <= state.marks.last:
                return FetchedEntries(state.marks, 0, [])
            entries, left_bytes = list[tuple[int, bytes]](), bytes_max
            for batch in batches:
                if left_bytes <= 0:
                    break
                if (body := await self._download(batch)) is None:
                    return await self.fetch(after, 0)  # which finds it trimmed
                for each in batch.entries[max(after - batch.after, 0) :]:
                    entries.append((each.token, body[each.offset : each.offset + each.size_bytes]))
                    left_bytes -= each.size_bytes
            return FetchedEntries(state.marks, _position(state, batches, after)[0], entries)

    async def wait(self, after: int, timeout_s: float) -> None:
        if self._watch is None or self._watch[0] != self._client.endpoint or self._watch[1].done():
            await self._stop_watching()
            self._watch = self._client.endpoint, asyncio.create_task(self._follow())
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while self._announced <= after:
                    await self._grown.wait()

    async def elect(self, candidate: str, lease_s: float) -> int:
        """Take or renew the lease to ship the log, and return its term, or 0 if another candidate holds the lease.

        Each candidate times the lease with its own clock, from the moment when it learned of the last renewal.
        """

        def decide(state: _State) -> _State:
            lease, now_s = (state.holder, state.renewals), self._clock.monotonic_s()
            if lease != self._lease_seen[0]:
                self._lease_seen = lease, now_s
            if state.holder not in ("", candidate) and now_s - self._lease_seen[1] < state.lease_s:
                return state
            marks = replace(state.marks, term=state.marks.term + (state.holder != candidate))
            return replace(state, marks=marks, holder=candidate, renewals=state.renewals + 1, lease_s=lease_s)

        with self._translated(is_write=True):
            try:
                state = await self._update(decide)
            except EtcdFull:
                if not self._maintains:
                    raise
                log.warning("etcd has reached its space quota, and is compacted and defragmented")
                await self._client.reclaim_space()
                state = await self._update(decide)
        return state.marks.term if state.holder == candidate else 0

    async def release(self, seq: int) -> LogWatermarks:
        def decide(state: _State) -> _State:
            return replace(state, marks=replace(state.marks, lwm=max(state.marks.lwm, min(seq, state.marks.last))))

        with self._translated(is_write=True):
            return (await self._update(decide)).marks

    async def trim(self, seq: int) -> LogWatermarks:
        with self._translated(is_write=True):
            marks = (await self._read()).state.marks
            if (seq := min(seq, marks.lwm)) <= marks.trimmed:
                return marks
            state, _, batches = await self._read(seq, 1)
            if seq <= state.marks.trimmed:
                return state.marks
            freed_bytes = _position(state, batches, seq)[1]

            def decide(state: _State) -> _State:
                marks = replace(state.marks, trimmed=seq, size_bytes=state.total_bytes - freed_bytes)
                return replace(state, marks=marks) if seq > state.marks.trimmed else state

            marks = (await self._update(decide, delete(self._key("batches", 0), self._key("batches", seq + 1)))).marks
            await self._sweep(seq)
            return marks

    async def seed(self, seq: int, token: int, term: int) -> bool:
        def decide(state: _State) -> _State:
            return (
                state if state.marks.last else _State(LogWatermarks(seq, seq, seq, max(term, state.marks.term)), token)
            )

        with self._translated(is_write=True):
            state = await self._update(decide)
        return (state.marks.trimmed, state.marks.last, state.token) == (seq, seq, token)

    async def missing_files(self) -> list[str]:
        return []  # etcd does not report it

    async def identity(self) -> str:
        """Return the log's random id, which the first call creates and stores in etcd.

        etcd's cluster id cannot serve this purpose, because it depends only on the cluster's settings.
        """
        key, new = f"{self._prefix}id".encode(), secrets.token_hex(16)
        with self._translated(is_write=False):
            result = await self._client.transact([put(key, _sealed(new))], has_value(key, None), [get(key)])
        return new if result.has_succeeded else _unsealed(result.found[0][0], str)

    async def close(self) -> None:
        await self._stop_watching()
        await self._client.aclose()

    # -- appends

    async def _append(self, proposals: Sequence[AppendRequest], bytes_max: int, end_s: float) -> list[int] | None:
        """Try to append the proposals with one uploaded body, and return the result of `append`.

        Returns None if nothing was appended and the caller must try again with a new body, because this body lacks a
        payload that is now needed, or its chunks may be swept.
        """
        cursor = min((each.read_at for each in proposals if each.read_at != BLIND), default=None)
        view, written = await self._read(cursor), dict[int, int]()
        view, offsets = await self._catch_up(view, written), dict[int, int]()
        body = _Body(secrets.token_hex(8), view.state.marks.last, 0, b"")
        while self._clock.monotonic_s() <= end_s:
            state = view.state
            responses = _responses(proposals, state.marks, written, bytes_max)
            if not (taken := [at for at, seq in enumerate(responses) if seq > 0]):
                return responses
            if not offsets:
                payloads = [proposals[at].payload for at in taken]
                offsets = dict(zip(taken, accumulate(map(len, payloads), initial=0), strict=False))
                body = await self._upload(body, b"".join(payloads))
            if not offsets.keys() >= set(taken) or (body.chunks and body.base < state.marks.trimmed):
                return None
            entries = [_entry(proposals[at], offsets[at]) for at in taken]
            batch = _Batch(state.marks.last, state.token, state.total_bytes, entries, body)
            if (newer := await self._commit(view, batch)) is None:
                return responses
            view = await self._catch_up(newer, written)
        raise LogUnavailable(_TOO_SLOW)

    async def _commit(self, view: _View, batch: _Batch) -> _View | None:
        """Append a batch if the log still matches `view`, and return None if the batch is now in the log.

        Otherwise return the current view of the log. In that case, this batch can never be appended.
        """
        state, size_bytes = view.state, sum(each.size_bytes for each in batch.entries)
        marks = replace(state.marks, last=batch.last, size_bytes=state.marks.size_bytes + size_bytes)
        state = replace(state, marks=marks, token=batch.entries[-1].token, total_bytes=state.total_bytes + size_bytes)
        writes = [put(self._state_key, _sealed(state)), put(self._key("batches", batch.last), _sealed(batch))]
        if batch.body.chunks:
            writes.append(
                put(self._key("pins", batch.body.base, batch.body.id), _sealed((batch.body.base, batch.last)))
            )
        seen, reads = self._reads(batch.after, PAGE_BATCHES)
        with self._translated(is_write=True):
            result = await self._client.transact(writes, has_value(self._state_key, view.value), reads)
        if result.has_succeeded:
            self._saw(state)
            return None
        try:
            view = self._view(result.found, seen, batch.after)
            if result.was_repeated and view.state.marks.trimmed > batch.after:
                raise LogUnavailable("the log has been trimmed since")
        except AmberioError as error:
            if result.was_repeated:
                raise OutcomeUnknown(f"etcd did not confirm an append, and {error}") from None
            raise
        return None if view.batches and view.batches[0].body.id == batch.body.id else view

    async def _catch_up(self, view: _View, written: dict[int, int]) -> _View:
        """Read to the end of the log and return the last view, recording each stripe's last entry in `written`."""
        while view.batches:
            for batch in view.batches:
                written |= {each.stripe: seq for seq, each in enumerate(batch.entries, batch.after + 1)}
            if view.batches[-1].last == view.state.marks.last:
                break
            view = await self._read(view.batches[-1].last)
        return view

    async def _upload(self, body: _Body, payloads: bytes) -> _Body:
        if len(payloads) <= INLINE_BYTES_MAX:
            return replace(body, inline=payloads)
        starts = range(0, len(payloads), CHUNK_BYTES)
        for number, start in enumerate(starts):
            key = self._key("chunks", body.base, body.id, number)
            await self._client.write(key, _sealed(payloads[start : start + CHUNK_BYTES]))
        return replace(body, chunks=len(starts))

    async def _download(self, batch: _Batch) -> bytes | None:
        """Return the concatenated payloads of a batch, or None if the batch has been trimmed meanwhile."""
        body = batch.body
        pieces = [body.inline]
        for number in range(body.chunks):
            key = self._key("chunks", body.base, body.id, number)
            if not (found := (await self._client.transact([get(key)])).found[0]):
                if (await self._read()).state.marks.trimmed >= batch.last:
                    return None
                raise LogGap(f"etcd lacks the key {key.decode()}, which has a part of the log")
            pieces.append(_unsealed(found[0], bytes))
        return b"".join(pieces)

    async def _sweep(self, trimmed: int) -> None:
        """Delete the chunks of trimmed batches and of failed appends.

        A batch with chunks is never appended once the log is trimmed past its base. Therefore every batch that still
        needs such chunks already has a pin key.
        """
        (pins,) = (await self._client.transact([get(self._key("pins", 0), self._key("pins", trimmed))])).found
        needed = (base for base, last in (_unsealed(pin, tuple[int, int]) for pin in pins) if last > trimmed)
        below = min(needed, default=trimmed)
        result = await self._client.transact(
            [delete(self._key(kind, 0), self._key(kind, below)) for kind in ("chunks", "pins")]
        )
        if self._maintains:
            await self._client.compact(result.revision)

    # -- the state

    async def _read(self, after: int | None = None, limit: int = PAGE_BATCHES) -> _View:
        seen, reads = self._reads(after, limit)
        return self._view((await self._client.transact(reads)).found, seen, after)

    def _reads(self, after: int | None, limit: int) -> tuple[_State, list[Message]]:
        """Return the state that a response must continue, and the etcd reads whose results `_view` needs."""
        seen, end = self._seen, f"{self._prefix}batches0".encode()
        limits = {seen.marks.last: 1} | ({} if after is None else {after: limit})
        pages = (get(self._key("batches", seq + 1), end, count) for seq, count in limits.items())
        return seen, [get(self._state_key), *pages]

    def _view(self, found: Sequence[Sequence[KeyValue]], seen: _State, after: int | None) -> _View:
        state = _unsealed(found[0][0], _State) if found[0] else _State()
        pages = [[_unsealed(each, _Batch) for each in page] for page in found[1:]]
        marks, last = state.marks, seen.marks.last
        if marks.last < last or (marks.trimmed <= last and _position(state, pages[0], last)[0] != seen.token):
            raise LogGap(f"etcd has lost entry {last} of the log; has it been emptied, or restored from a snapshot?")
        batches = [] if after is None else pages[-1]
        if after is not None:
            _check_dense(batches, max(after, marks.trimmed), marks.last)
        self._saw(state)
        return _View(state, found[0][0].value if found[0] else None, batches)

    async def _update(self, decide: Callable[[_State], _State], *operations: Message) -> _State:
        """Replace the log's state by `decide(state)` in one transaction with `operations`, and return the new state.

        `decide` must be idempotent, because it is called again after each conflict.
        """
        view, end_s = await self._read(), self._clock.monotonic_s() + self._timeout_s
        while (state := decide(view.state)) != view.state:
            if self._clock.monotonic_s() > end_s:
                raise OutcomeUnknown(_TOO_SLOW)
            seen, reads = self._reads(None, 0)
            writes = [put(self._state_key, _sealed(state)), *operations]
            result = await self._client.transact(writes, has_value(self._state_key, view.value), reads)
            if result.has_succeeded:
                break
            view = self._view(result.found, seen, None)
        return state

    def _saw(self, state: _State) -> None:
        if state.marks.last > self._seen.marks.last:
            self._seen = state
        self._announce(state.marks.last)

    def _announce(self, last: int) -> None:
        if last > self._announced:
            self._announced = last
            self._grown.set()
            self._grown = asyncio.Event()

    async def _follow(self) -> None:
        """Watch the log's state key, and wake the callers of `wait` when the log grows.

        If the watch fails, those callers wake at their timeout, and their next `fetch` reports the error.
        """
        with contextlib.suppress(AmberioError, EtcdError):
            async with contextlib.aclosing(self._client.watch(self._state_key)) as changes:
                async for values in changes:
                    if values:
                        self._announce(_unsealed(values[-1], _State).marks.last)
                    else:
                        await self._read()  # what was appended before the watch began

    async def _stop_watching(self) -> None:
        if self._watch is not None:
            self._watch[1].cancel()
            await asyncio.wait([self._watch[1]])

    def _key(self, kind: str, seq: int, *more: object) -> bytes:
        return "/".join((f"{self._prefix}{kind}", f"{seq:020}", *map(str, more))).encode()

    @contextlib.contextmanager
    def _translated(self, *, is_write: bool) -> Iterator[None]:
        try:
            yield
        except EtcdError as error:
            text = f"{error}; {_NO_SPACE}" if isinstance(error, EtcdFull) and not self._maintains else str(error)
            raise (OutcomeUnknown if is_write and error.is_in_doubt else LogUnavailable)(text) from None


def _responses(
    proposals: Sequence[AppendRequest], marks: LogWatermarks, written: dict[int, int], bytes_max: int
) -> list[int]:
    """Compute the result of `OrderedLog.append`. `written` maps each stripe to the number of its last entry."""
    if marks.size_bytes >= bytes_max:
        return [FULL] * len(proposals)
    responses, last, taken = [], marks.last, set[int]()
    for each in proposals:
        if each.read_at != BLIND:
            is_stale = each.stripe in taken or written.get(each.stripe, 0) > each.read_at
            if is_stale or not marks.trimmed <= each.read_at <= marks.last:
                responses.append(CONFLICT)
                continue
            taken.add(each.stripe)
        responses.append(last := last + 1)
    return responses


def _entry(proposal: AppendRequest, offset: int) -> _Entry:
    stripe = BLIND if proposal.read_at == BLIND else proposal.stripe
    return _Entry(proposal.token, stripe, offset, len(proposal.payload))


def _position(state: _State, following: Sequence[_Batch], seq: int) -> tuple[int, int]:
    """Return the token of the entry `seq` and the size of all payloads up to it, given the batches that follow it."""
    _check_dense(following, seq, state.marks.last)
    if seq == state.marks.last:
        return state.token, state.total_bytes
    batch = following[0]
    before = batch.entries[: seq - batch.after]
    return before[-1].token if before else batch.previous, batch.before_bytes + sum(each.size_bytes for each in before)


def _check_dense(batches: Sequence[_Batch], after: int, last: int) -> None:
    """Raise LogGap unless the batches follow the entry `after` without a gap, in a log that ends at `last`."""
    ends = [after, *(batch.last for batch in batches)]
    gaps = [end for end, batch in zip(ends, batches, strict=False) if batch.after > end]
    if gaps or (after < last and not batches):
        raise LogGap(f"etcd lacks entry {min(gaps, default=after) + 1} of the log; have keys been deleted?")


def _sealed(value: object) -> bytes:
    """Encode a value with a checksum and a format number, since etcd does not verify what it reads from its disk."""
    encoded = bytes([FORMAT]) + msgspec.msgpack.encode(value)
    return int(crc32c(encoded)).to_bytes(4, "little") + encoded


def _unsealed(found: KeyValue, kind: type[T]) -> T:
    value = memoryview(found.value)
    if len(value) < 5 or int.from_bytes(value[:4], "little") != crc32c(value[4:]):
        raise LogGap(f"the value of {found.key.decode()} in etcd is corrupt")
    if value[4] != FORMAT:
        raise LogUnavailable(f"{found.key.decode()} in etcd has format {value[4]}, not {FORMAT}; upgrade this node")
    return msgspec.msgpack.decode(value[5:], type=kind)
