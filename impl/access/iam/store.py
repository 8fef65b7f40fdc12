"""Keeps each account in one register. Spec: `account` in Access.tla.

One register makes every IAM call a transaction, and lets a request learn with a single read that nothing about its
caller has changed. To keep changes cheap in a large account, the body is a snapshot, and an attribute has the changes
since. When that attribute is full, the next change writes a new snapshot.
"""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, replace
from typing import Final, Protocol

import msgspec

from impl.access.iam.account import Account, Changes
from impl.access.iam.errors import InvalidInput, LimitExceeded
from impl.access.iam.records import AnyRecord, Record
from impl.access.names import account_id
from impl.base.environment import Random
from impl.base.errors import InternalError
from impl.base.model import CONTROL_START, Head, Stored, WholeBody
from impl.keys import cluster_keys
from impl.protocol.operations import Condition

START: Final = CONTROL_START + "iam/"
JOURNAL_BYTES_MAX: Final = 16 * 1024
ACCOUNT_BYTES_MAX: Final = 16 * 1024 * 1024
SMALL_GROWTH_BYTES: Final = 32
"""The largest growth that a change may cause in a full account, so that a key can still be deactivated."""

_SNAPSHOT: Final = msgspec.json.Decoder(dict[str, AnyRecord])
_JOURNAL: Final = msgspec.json.Decoder(dict[str, AnyRecord | None])


class AccountRegisters(cluster_keys.KeyRegisters, Protocol):
    """The node operations that `AccountStore` needs: reading and writing registers whose bodies may be large."""

    async def store(self, path: str, body: WholeBody) -> Stored:
        """Store a body, inline or in parts, and return the value to pass to a later write of the path."""

    def body(self, path: str, head: Head, start: int, end: int) -> AsyncIterator[bytes | memoryview]:
        """Yield the bytes [start, end) of the body that `head` describes."""


@dataclass(frozen=True)
class Revision:
    """An IAM account as it was read at one generation of its register, on which a change can be based.

    `account` is `snapshot` with the changes in `journal` applied. `body` is the stored form of the snapshot. If the
    account was never stored, `generation` is 0 and `body` is None.
    """

    account: Account
    generation: int
    sealed_key: str
    snapshot: Account
    body: Stored | None
    journal: Changes


class AccountStore:
    """The storage of IAM accounts, one in each register. Every read asks the node, and only decoding is cached."""

    def __init__(self, node: AccountRegisters, keys: cluster_keys.ClusterKeys, random: Random) -> None:
        self._node = node
        self._keys = keys
        self._random = random
        self._decoded: dict[str, Revision] = {}
        self._decoding: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def read(self, id_: str) -> Revision | None:
        """Return the current revision of the account with this 12-digit id, or None if it was never stored.

        Errors of the read propagate.

        Raises:
            InternalError: The account cannot be decoded, perhaps because a newer server wrote it.
        """
        path = START + id_
        head = await self._node.head(path)
        if head is None or head.deleted:
            return None
        async with self._decoding[path]:
            known = self._decoded.get(path)
            if known is None or known.generation < head.generation:
                known = self._decoded[path] = await self._decode(path, head, known)
            return known

    async def open(self, name: str) -> Revision:
        """Return the current revision of the named account, or an empty revision if it was never stored.

        Raises:
            InvalidInput: The id that is derived from the name belongs to another account.
        """
        revision = await self.read(account_id(name))
        if revision is None:
            empty = Account(name, {}, bytes.fromhex(self._random.token() + self._random.token()))
            return Revision(empty, 0, "", empty, None, {})
        if revision.account.name != name:
            raise InvalidInput(f"The id {account_id(name)} of {name} belongs to another account; use another name.")
        return revision

    async def commit(self, found: Revision, changes: Changes) -> bool:
        """Apply changes atomically if the account is still at the revision `found` (`Commit` in Access.tla).

        Errors of the write propagate.

        Returns:
            True if the changes were applied, or False if the account has changed and must be read again.

        Raises:
            LimitExceeded: The account is full, and the changes would enlarge it.
        """
        account, body, path = found.account, found.body, START + account_id(found.account.name)
        _check_free_space(found, changes)
        journal = msgspec.json.encode(found.journal | changes)
        if body is None or len(journal) > JOURNAL_BYTES_MAX:
            snapshot = msgspec.json.encode(account.changed(changes).records)
            body, journal = await self._node.store(path, WholeBody(snapshot)), b"{}"
        sealed_key = found.sealed_key or await self._keys.seal(account.key, path)
        unchanged = Condition("generation_is", generation=found.generation) if found.generation else Condition("absent")
        written = await self._node.write(
            path,
            body,
            condition=unchanged,
            write_id=None,
            content_type="",
            attributes=(("account", account.name), ("key", sealed_key), ("journal", journal.decode())),
        )
        return written.outcome != "refused"

    async def _decode(self, path: str, head: Head, earlier: Revision | None) -> Revision:
        kept = dict(head.attributes)
        body = Stored(head.body, head.parts, head.size_bytes, head.etag or "")
        try:
            if earlier is not None and earlier.body == body:
                snapshot = earlier.snapshot
            else:
                snapshot = Account(kept["account"], _SNAPSHOT.decode(await self._bytes_of(path, head)))
            journal: Changes = dict(_JOURNAL.decode(kept["journal"]))
        except msgspec.DecodeError as error:
            raise InternalError(f"{path} cannot be read: {error}; if other nodes are newer, upgrade this one") from None
        account = replace(snapshot.changed(journal), key=self._keys.open(kept["key"], path))
        return Revision(account, head.generation, kept["key"], snapshot, body, journal)

    async def _bytes_of(self, path: str, head: Head) -> bytes:
        if head.body is not None:
            return head.body
        return b"".join([bytes(piece) async for piece in self._node.body(path, head, 0, head.size_bytes)])


def records_in(body: bytes, journal: str | bytes) -> Mapping[str, Record]:
    """Decode an account's records from its register's body and its attribute "journal", keyed by `place_of`.

    Raises:
        msgspec.DecodeError: The body or the journal is malformed.
    """
    return Account("", _SNAPSHOT.decode(body)).changed(dict(_JOURNAL.decode(journal))).records


def _check_free_space(found: Revision, changes: Changes) -> None:
    if found.body is None or found.body.size_bytes <= ACCOUNT_BYTES_MAX:
        return
    before = {place: found.account.records.get(place) for place in changes}
    if len(msgspec.json.encode(changes)) > len(msgspec.json.encode(before)) + SMALL_GROWTH_BYTES:
        raise LimitExceeded(f"The account has {found.body.size_bytes} bytes of records; up to {ACCOUNT_BYTES_MAX} fit.")
