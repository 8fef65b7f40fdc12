"""Transactions over registers, applied once for each idempotency key. Spec: Catalog.tla, whose actions are named here.

A change of one register is one conditional write. A change of several leaves an intent in each, and takes effect when
its record turns from pending to committed, as in Percolator (Peng and Dabek, 2010). Without a record it is aborted.
"""

import hashlib
import uuid
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import suppress
from typing import Final, Generic, NamedTuple, Protocol, TypeVar

import msgspec

from impl.base.environment import Clock, Random
from impl.base.errors import AmberioError, InvalidArgument, OutcomeUnknown, Overloaded, QuotaExceeded, TooLarge
from impl.base.model import TRANSACTIONS_START, Attributes, Head, WholeBody, attribute
from impl.base.request_scope import LISTING_BYTES, reserve
from impl.components.lakehouse.catalog.errors import CatalogError, CommitFailed
from impl.node.interface import ObjectNode
from impl.protocol.operations import Condition
from impl.services.registers import PathQueues, live_head, walk, whole_body

ATTEMPTS_MAX: Final = 100
KEYS_MAX: Final = 512
KEY_LIFETIME_MS: Final = 30 * 60_000
VALUE_BYTES_MAX: Final = 1024 * 1024
DECODED_FACTOR: Final = 12
"""The ratio of a register's decoded size in memory to its stored size, if it is full of short strings."""
TIMEOUT_S: Final = 0.25
"""The time that a writer waits before it aborts a pending transaction, per register of that transaction."""
PAUSE_S: Final = 0.02
_PENDING, _COMMITTED = "pending", "committed"
"""The two states of a transaction's record, which are stored as the record's etag."""
_STATUS: Final = "status"


class Value(Protocol):
    """The interface of the values in a `TransactionalStore`. An implementation must be a msgspec struct."""

    @property
    def summary(self) -> Attributes:
        """The name-value pairs that are stored in the register's head, so that listings need not read the value."""


V = TypeVar("V", bound=Value)
T = TypeVar("T")


class IdempotencyKey(NamedTuple):
    """The hash of a client's idempotency key, with the Unix time in milliseconds at which the client made the key."""

    made_ms: int
    digest: bytes

    @classmethod
    def of(cls, text: str, scope: str, now_ms: int) -> "IdempotencyKey":
        """Parse the value of an `Idempotency-Key` header. Equal values in different scopes give different keys.

        Raises CatalogError unless the value is a version 7 UUID whose time is at most KEY_LIFETIME_MS in the future.
        """
        with suppress(ValueError):
            parsed = uuid.UUID(text)
            if parsed.version == 7 and (made_ms := parsed.int >> 80) <= now_ms + KEY_LIFETIME_MS:
                return cls(made_ms, hashlib.sha256(parsed.bytes + scope.encode()).digest()[:12])
        raise CatalogError(f"Idempotency-Key is {text[:50]!r}; send a UUID of version 7 that is not from the future")


class _State(msgspec.Struct, Generic[V], frozen=True, omit_defaults=True):
    """The value of a register, with the idempotency keys of its latest changes.

    Every key that was made after `forgotten_ms` and has changed the register is still in `keys`.
    """

    value: V | None = None
    keys: tuple[IdempotencyKey, ...] = ()
    forgotten_ms: int = -1

    def after(self, value: V | None, key: IdempotencyKey | None) -> "_State[V]":
        keys = self.keys if key is None else tuple(sorted((*self.keys, key)))
        if len(keys) > KEYS_MAX:
            return _State(value, keys[1:], keys[0].made_ms)
        return _State(value, keys, self.forgotten_ms)


class _Cell(msgspec.Struct, Generic[V], frozen=True, omit_defaults=True):
    """The stored content of a register. Its state becomes `intent` if the transaction at the path `record` commits."""

    state: _State[V]
    intent: _State[V] | None = None
    record: str = ""


class _Replayed(Exception):
    """An earlier attempt with the same key has committed."""


class Transaction(Generic[V]):
    """An attempt to change some registers atomically, which commits only if every register it read is unchanged.

    Callers may append clean-up functions to `undo`, for example to delete a file that they wrote. These run only if the
    attempt has certainly failed.
    """

    def __init__(self, read: Callable[[str], Awaitable[tuple[str, _State[V]]]], key: IdempotencyKey | None) -> None:
        self.key = key
        self.seen: dict[str, tuple[str, _State[V]]] = {}
        self.values: dict[str, V | None] = {}
        self.undo: list[Callable[[], Awaitable[object]]] = []
        self._read = read

    async def get(self, path: str) -> V | None:
        """Return a register's value, including this transaction's own writes, or None if it has no value.

        This is `Read` in Catalog.tla. If the register shows that the idempotency key has already committed, an internal
        exception ends the attempt, and `TransactionalStore.change` returns None.

        Raises:
            OutcomeUnknown: The idempotency key is so old that the register may have forgotten it.
        """
        if path not in self.seen:
            _, state = self.seen[path] = await self._read(path)
            if self.key in state.keys:
                raise _Replayed
            if self.key is not None and self.key.made_ms <= state.forgotten_ms:
                raise OutcomeUnknown(f"{KEYS_MAX} newer Idempotency-Keys have followed this one; load the table to see")
            self.values[path] = state.value
        return self.values[path]

    def put(self, path: str, value: V | None) -> None:
        """Set the value that a register will have after the commit. None removes the value.

        The register must have been read with `get`. Raises TooLarge if the encoded value exceeds VALUE_BYTES_MAX.
        """
        assert path in self.seen, "every write is conditional"
        if (size_bytes := len(msgspec.msgpack.encode(value))) > VALUE_BYTES_MAX:
            raise TooLarge(f"the entry would have {size_bytes} bytes; at most {VALUE_BYTES_MAX} are kept")
        self.values[path] = value


BeforeResponse = Callable[[Iterable[str]], Awaitable[None]]
"""A function that is awaited with the paths of each committed change, and may raise OutcomeUnknown."""


class TransactionalStore(Generic[V]):
    """A key-value store with atomic changes of several keys, which keeps each value of type `kind` in a register.

    `counts` holds the number of attempts with each outcome, for the metrics. The specification is Catalog.tla.
    """

    def __init__(
        self,
        kind: type[V],
        node: ObjectNode,
        clock: Clock,
        random: Random,
        before_response: BeforeResponse | None = None,
    ) -> None:
        self.counts = Counter[str]()
        self._before_response = before_response
        self._decode: Callable[[bytes], _Cell[V]] = msgspec.msgpack.Decoder(_Cell[kind]).decode  # type: ignore[valid-type]
        self._node = node
        self._clock = clock
        self._random = random
        self._queues = PathQueues()

    async def get(self, path: str) -> V | None:
        """Return the committed value of a register, or None if it has no value.

        The read is linearizable, and never waits for a pending transaction.
        """
        return (await self._read(path, is_writer=False))[1].value

    async def summaries(self, prefix: str, after: str | None = None) -> AsyncIterator[tuple[str, dict[str, str]]]:
        """Yield the path and `Value.summary` of each value under `prefix`, in order, following the path `after`."""
        await reserve("listing", LISTING_BYTES)
        async for path, head in walk(self._node, prefix, after=after):
            status = attribute(head.attributes, _STATUS)
            if not status:
                yield path, dict(head.attributes)
            elif status == "intent" and (value := await self.get(path)) is not None:
                yield path, dict(value.summary)

    async def values(self, prefix: str) -> AsyncIterator[tuple[str, V]]:
        """Yield the path and the value of each register under `prefix`. Memory is reserved for one value at a time."""
        async for path, _ in self.summaries(prefix):
            if (value := (await self._read(path, is_writer=False, reservation=prefix))[1].value) is not None:
                yield path, value

    async def change(
        self, queue: str, decide: Callable[[Transaction[V]], Awaitable[T]], key: IdempotencyKey | None = None
    ) -> T | None:
        """Run `decide` in a transaction and commit its writes, retrying with a new transaction after each conflict.

        The errors of `decide` and of the node are passed on. After any error other than OutcomeUnknown, the change has
        not committed.

        Args:
            queue: A name, usually a path. On one node, changes with the same name run one at a time.
            decide: Reads and writes registers through the transaction. It may be called several times.
            key: An idempotency key, with which the change is applied at most once.

        Returns:
            The result of `decide`, or None if a change with the same key has committed before.

        Raises:
            CommitFailed: All ATTEMPTS_MAX attempts conflicted with other changes.
            OutcomeUnknown: The change may or may not have committed.
        """
        transaction, result = await self._change(queue, decide, key)
        if self._before_response is not None:
            await self._before_response(transaction.seen)
        return result

    async def _change(
        self, queue: str, decide: Callable[[Transaction[V]], Awaitable[T]], key: IdempotencyKey | None
    ) -> tuple[Transaction[V], T | None]:
        async with self._queues.turn(queue):
            for _ in range(ATTEMPTS_MAX):
                transaction = Transaction(self._read, key)
                try:
                    result = await decide(transaction)
                except _Replayed:
                    self.counts["replayed"] += 1
                    return transaction, None
                except (CatalogError, InvalidArgument, TooLarge, QuotaExceeded, Overloaded):
                    self.counts["refused"] += 1
                    await _undo(transaction)
                    raise
                if await self._commit(transaction):
                    self.counts["committed"] += 1
                    return transaction, result
                self.counts["retried"] += 1
                await _undo(transaction)
                await self._clock.sleep(PAUSE_S * self._random.uniform())
        raise CommitFailed(f"the commit conflicted {ATTEMPTS_MAX} times; try again")

    async def resolve(self, path: str) -> None:
        """Replace a register's intent (a tentative write) by the outcome of its transaction.

        If the transaction is still pending, wait for it, and abort it after a timeout.
        """
        await self._read(path)

    async def tidy(self, path: str, head: Head) -> None:
        """Clean up a register that holds a leftover transaction record, an intent, or the keys of a removed value.

        `head` is the register's head from a listing. Nothing is done until the head is twice KEY_LIFETIME_MS old, when
        no retry can need it any more.
        """
        if self._clock.now_ms() - head.updated_at_ms < 2 * KEY_LIFETIME_MS:
            return
        if path.startswith(TRANSACTIONS_START):
            await self._delete(path, _PENDING)
            if (record := await live_head(self._node, path)) is not None:
                await self._complete(path, await self._paths_of(path, record))
        elif attribute(head.attributes, _STATUS) == "dropped":
            await self._delete(path, head.etag or "")
        elif attribute(head.attributes, _STATUS) == "intent":
            await self._read(path)

    async def _commit(self, transaction: Transaction[V]) -> bool:
        """Try to commit a transaction, and return False if it conflicted or was aborted.

        In Catalog.tla, this is `Swap` for one register, and `Begin`, `Prepare` and `Commit` for several. Registers are
        prepared in path order, so that two transactions cannot both make each other fail.
        """
        seen, paths = transaction.seen, sorted(transaction.seen)
        wanted = {path: seen[path][1].after(transaction.values[path], transaction.key) for path in paths}
        if len(paths) == 1:
            return await self._swap(paths[0], seen[paths[0]][0], _Cell(wanted[paths[0]]))
        record = TRANSACTIONS_START + self._random.token()
        await self._write(record, paths, "", _PENDING)
        for path in paths:
            etag, state = seen[path]
            if not await self._swap(path, etag, _Cell(state, wanted[path], record)):
                await self._delete(record, _PENDING)
                return False
        if not await self._write(record, paths, _PENDING, _COMMITTED):
            return False
        with suppress(AmberioError):  # it has committed; readers will complete it
            await self._complete(record, paths)
        return True

    async def _complete(self, record: str, paths: list[str]) -> None:
        """Apply a committed transaction's intents, then delete its record (`Resolve` and `Forget` in Catalog.tla)."""
        for path in paths:
            await self.get(path)
        await self._delete(record, _COMMITTED)

    async def _read(self, path: str, is_writer: bool = True, reservation: str = "") -> tuple[str, _State[V]]:
        """Return a register's etag ("" if it is absent) and committed state (`Notice` and `Resolve` in Catalog.tla).

        If `is_writer` is true, first wait until any pending transaction on the register is decided. `reservation` names
        the memory for the value, which is otherwise reserved under the register's path.
        """
        for _ in range(ATTEMPTS_MAX):
            if (head := await live_head(self._node, path)) is None:
                return "", _State()
            await reserve(reservation or path, DECODED_FACTOR * head.size_bytes)
            etag, cell = head.etag or "", self._decode(await whole_body(self._node, path, head))
            if cell.intent is None:
                return etag, cell.state
            record = await live_head(self._node, cell.record)
            if record is None or record.etag == _COMMITTED:
                await self._swap(path, etag, _Cell(cell.state if record is None else cell.intent))
            elif is_writer:
                await self._await_decision(cell.record, record)
            else:
                return etag, cell.state
        raise Overloaded("one transaction after another holds this table; try again")

    async def _await_decision(self, path: str, record: Head) -> None:
        """Wait until a pending transaction is decided, and abort it if it times out (`Abort` in Catalog.tla)."""
        deadline_s = self._clock.monotonic_s() + TIMEOUT_S * len(await self._paths_of(path, record))
        while self._clock.monotonic_s() < deadline_s:
            await self._clock.sleep(PAUSE_S)
            if (now := await live_head(self._node, path)) is None or now.etag != _PENDING:
                return
        self.counts["aborted"] += await self._delete(path, _PENDING)

    async def _paths_of(self, path: str, record: Head) -> list[str]:
        return msgspec.msgpack.decode(await whole_body(self._node, path, record), type=list[str])

    async def _swap(self, path: str, etag: str, cell: _Cell[V]) -> bool:
        if cell.intent is not None:
            summary: Attributes = ((_STATUS, "intent"),)
        elif cell.state.value is not None:
            summary = cell.state.value.summary
        elif cell.state.keys:
            summary = ((_STATUS, "dropped"),)
        else:
            return not etag or await self._delete(path, etag)
        return await self._write(path, cell, etag, self._random.token(), summary)

    async def _write(self, path: str, content: object, etag: str, new_etag: str, summary: Attributes = ()) -> bool:
        stored = await self._node.store(path, WholeBody(msgspec.msgpack.encode(content)))
        written = await self._node.write(
            path,
            msgspec.structs.replace(stored, etag=new_etag),
            condition=Condition("etag_is", etag) if etag else Condition("absent"),
            write_id=None,
            content_type="",
            attributes=summary,
        )
        return written.outcome != "refused"

    async def _delete(self, path: str, etag: str) -> bool:
        return (await self._node.delete(path, condition=Condition("etag_is", etag), write_id=None)).outcome != "refused"


def has_intent(head: Head) -> bool:
    """Return whether a register holds a tentative write, so that its value depends on a transaction's record."""
    return attribute(head.attributes, _STATUS) == "intent"


async def _undo(transaction: Transaction[V]) -> None:
    for step in transaction.undo:
        with suppress(AmberioError):  # maintenance removes orphans
            await step()
