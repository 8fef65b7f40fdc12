"""The admin operations that verify the copies and references of all registers, the log tier, and the encryption keys.

See docs/operate/nodes-and-disks.md.
"""

from collections.abc import Iterator
from functools import partial

import msgspec

from impl.api.admin.endpoints import endpoint
from impl.api.admin.relay import OfNode
from impl.base.errors import AmberioError, KeyUnavailable, NeverWritten
from impl.base.model import UPLOADS_START, version_path
from impl.keys.cluster_keys import ClusterKeys
from impl.keys.master import key_ids_in
from impl.node.membership.kinds import KindTotals, TotalsByKind
from impl.node.membership.ledger import Durability, LedgerEntry, Survives, combined, least_of, tally
from impl.node.membership.moves import Moves
from impl.node.versions.reading import versions_of
from impl.origin.definition.interface import TieredNode
from impl.services.encryption.envelope import envelope_of
from impl.services.encryption.rotation import sealed_in, walk_sealed
from impl.services.encryption.service import Encryption
from impl.services.external_log import ExternalLog
from impl.services.objects.uploads import destination_of
from impl.services.references import Referrers, check_references
from impl.services.stores import require_all_logs


class Count(OfNode, frozen=True):
    """A request that a node verify and count the copies of all stored data.

    If `repairs` is true, objects are sent again to the replicas that lack a good copy.
    """

    repairs: bool = False


class OfPath(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request that names an object by its `path`, which is `bucket/key` exactly as S3 spells it."""

    path: str


class ObjectDurability(msgspec.Struct, frozen=True):
    """The verified copies of an object, and the failures that the object would survive.

    `copies` and `survives` cover all versions of the object. Both are null if its bucket is in the log tier. `kinds`
    has a tally for each kind of data that the object depends on.
    """

    copies: LedgerEntry | None
    survives: Survives | None
    kinds: TotalsByKind


class DurabilityAdmin:
    """The section of the admin API that verifies stored copies. `log` is None if the node has no log tier."""

    def __init__(
        self,
        node: TieredNode,
        moves: Moves,
        log: ExternalLog | None,
        keys: ClusterKeys,
        encryption: Encryption,
        referrers: Referrers,
    ) -> None:
        self._check_references = partial(check_references, node, referrers)
        self._node = node
        self._moves = moves
        self._log = log
        self._keys = keys
        self._encryption = encryption

    @endpoint("POST", "/nodes/{node}/durability", "CountDurability")
    async def count(self, params: Count) -> Durability:
        """Have a node start verifying all copies of all stored data, unless it is already doing so."""
        checks = self._check_logs, self._check_keys, self._check_references
        return self._moves.count_copies(repairs=params.repairs, checks=checks)

    @endpoint("GET", "/nodes/{node}/durability", "GetDurability")
    async def counted(self, params: OfNode) -> Durability:
        """Return a node's latest count of verified copies. The count may still be in progress."""
        return self._moves.ledger.latest

    @endpoint("GET", "/durability/object", "GetObjectDurability")
    async def of_object(self, params: OfPath) -> ObjectDurability:
        """Verify the copies and keys of all versions of an object. In a logged bucket, verify the whole log."""
        path, ledger = params.path, self._moves.ledger
        kinds: TotalsByKind = {"keys": KindTotals()}
        entry = None
        if self._node.is_logged(path):
            await self._check_logs(kinds)
        elif entry := await self._entry_of(path):
            tally(kinds, entry, lacks_replicas=bool(entry.missing))
        else:
            raise _no_object(path)
        survives = None if entry is None else ledger.survives(entry)
        try:
            head = await self._node.head(path)
            versions = [version async for version in versions_of(self._node, path, head)] if head else []
        except AmberioError as error:
            kinds["keys"].add(is_unchecked=True, note=str(error))
            return ObjectDurability(entry, survives, kinds)
        if entry is None and not versions:
            raise _no_object(path)
        for version in versions:
            for name, value in sealed_in(path, version.attributes):
                await self._check_key(kinds["keys"], path, name, value)
            if entry is None or survives is None or not version.is_indexed:
                continue
            if its := await ledger.of_path(version_path(path, version.id)):
                tally(kinds, its, lacks_replicas=bool(its.missing))
                survives = least_of((survives, ledger.survives(its)))
                entry = combined(entry, its)
        return ObjectDurability(entry, survives, kinds)

    async def _entry_of(self, path: str) -> LedgerEntry | None:
        """Return the ledger's record of an object's copies, or None if the object has no register.

        An object that exists only at its origin is looked up first, which creates its register.
        """
        entry = await self._moves.ledger.of_path(path)
        if entry is None and await self._node.head(path) is not None:
            return await self._moves.ledger.of_path(path)
        return entry

    def problems(self) -> Iterator[str]:
        """Yield messages for the cluster's status about lost objects and about errors of the log tier."""
        if lost := self._moves.ledger.latest.lost:
            yield f"its last count found no copy of {lost} objects; `amberio durability` counts again"
        if self._log is not None and (trouble := self._log.trouble()):
            yield trouble

    async def _check_logs(self, kinds: TotalsByKind) -> None:
        logs = kinds["log"] = KindTotals()
        try:
            if self._log is not None:
                problems = await self._log.verify()
                logs.add(is_damaged=bool(problems), note=next(iter(problems), ""))
            await require_all_logs(self._node)
        except AmberioError as error:
            logs.add(is_unchecked=True, note=str(error))

    async def _check_keys(self, kinds: TotalsByKind) -> None:
        keys = kinds["keys"] = KindTotals()
        try:
            async for path, name, value in walk_sealed(self._node):
                await self._check_key(keys, path, name, value)
        except AmberioError as error:
            keys.add(is_unchecked=True, note=str(error))

    async def _check_key(self, keys: KindTotals, path: str, name: str, value: str) -> None:
        """Try to decrypt a sealed attribute as a read would, and add the outcome to `keys`.

        An attribute that needs a customer's key is skipped.
        """
        try:
            if (envelope := envelope_of(((name, value),))) is None:
                self._keys.keys.key_of(value).decrypt(value)
            elif envelope.method.mode == "customer":
                return
            else:
                await self._encryption.open(destination_of(path) if path.startswith(UPLOADS_START) else path, envelope)
        except AmberioError as error:
            is_vault_away = isinstance(error, KeyUnavailable) and not key_ids_in(name, value)
            keys.add(is_damaged=not is_vault_away, is_unchecked=is_vault_away, note=f"{path}: {error}")
        else:
            keys.add()


def _no_object(path: str) -> NeverWritten:
    return NeverWritten(f"there is no object {path[:200]!r}; name one as bucket/key, or none to verify all")
