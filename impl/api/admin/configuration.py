"""Backs up and restores what the cluster stores besides objects: buckets' settings, identities, policies and limits.

Each register is read and written on its own, so a backup is no snapshot of all, and a restore can be repeated. It is
for root keys only: whoever may restore identities may become any of them.
"""

from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from impl.access import bucket as buckets
from impl.access.errors import AccessDenied
from impl.access.iam import store as accounts
from impl.api.admin import limits
from impl.api.admin.endpoints import endpoint
from impl.api.bucket_registers import write_bucket
from impl.api.http.body import WholeBody
from impl.api.http.exchange import Request
from impl.api.node_face import ObjectNode
from impl.api.walking import walk
from impl.doors import Random
from impl.errors import InvalidArgument
from impl.keys.cluster_keys import ClusterKeys
from impl.keys.master import key_ids_in
from impl.model import BUCKETS_START, Attributes, Head
from impl.protocol.change import Condition

STARTS: Final = (accounts.START, limits.REGISTER, BUCKETS_START)
Result = Literal["created", "replaced", "same", "different"]


class Saved(msgspec.Struct, frozen=True):
    """The content of a register."""

    attributes: Attributes
    body: bytes


class Backup(msgspec.Struct, frozen=True):
    """Registers by path. The secrets in them are sealed with the cluster's master keys."""

    format: Literal[1]
    registers: dict[str, Saved]


class Import(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """`replace`: also overwrite registers that differ, but no bucket whose versioning or object lock does."""

    backup: Backup
    replace: bool = False
    dry_run: bool = False


class ConfigurationAdmin:
    """Export and import."""

    def __init__(self, node: ObjectNode, keys: ClusterKeys, random: Random) -> None:
        self._node = node
        self._keys = keys
        self._random = random

    @endpoint("POST", "/configuration/export", "ExportConfiguration")
    async def export(self, request: Request) -> Backup:
        """The settings of all buckets, and all identities, policies and limits. For root keys only."""
        _require_root(request)
        registers = {}
        for start in STARTS:
            async for path, _ in walk(self._node, start):
                if (head := await self._live(path)) is not None:
                    registers[path] = await self._saved(path, head)
        return Backup(1, registers)

    @endpoint("POST", "/configuration/import", "ImportConfiguration")
    async def restore(self, asked: Import, request: Request) -> dict[str, Result]:
        """Create the registers of a backup that the cluster lacks. For root keys only."""
        _require_root(request)
        self._check(asked.backup)
        results: dict[str, Result] = {}
        for path, saved in asked.backup.registers.items():
            head = await self._live(path)
            if path.startswith(BUCKETS_START):
                results[path] = await self._restore_bucket(_bucket_in(path, saved), head, asked)
            else:
                results[path] = await self._restore_register(path, head, asked)
        return results

    def _check(self, backup: Backup) -> None:
        for path, saved in backup.registers.items():
            if not path.startswith(STARTS):
                raise InvalidArgument(f"{path[:100]!r} is no part of a configuration; nothing was restored")
            if path.startswith(BUCKETS_START):
                _bucket_in(path, saved)
            needed = {key_id for pair in saved.attributes for key_id in key_ids_in(*pair)}
            if missing := needed - self._keys.keys.by_id.keys():
                raise InvalidArgument(
                    f"the backup needs the master keys {', '.join(sorted(missing))}; add them, or the former "
                    "auth.cluster_secret, to encryption.keys"
                )

    async def _restore_bucket(self, wanted: buckets.Bucket, head: Head | None, asked: Import) -> Result:
        token = self._random.token()
        if head is None:
            wanted = replace(wanted, creation_id=token)  # a request to the deleted bucket must not reach this one
        else:
            found = buckets.of_head(wanted.name, head)
            if found.owner not in ("", wanted.owner) and not found.is_same(wanted):
                return "different"  # another account has taken the name, and the objects are its own
            wanted = replace(wanted, etag=found.etag, creation_id=found.creation_id, created_ms=found.created_ms)
            if wanted == found:
                return "same"
            protections = {(each.versioning, each.documents.object_lock) for each in (wanted, found)}
            if not asked.replace or len(protections) > 1:
                return "different"
        return _result(head, asked.dry_run or await write_bucket(self._node, wanted, token))

    async def _restore_register(self, path: str, head: Head | None, asked: Import) -> Result:
        saved = asked.backup.registers[path]
        if head is not None and await self._saved(path, head) == saved:
            return "same"
        may_write = head is None or asked.replace
        if asked.dry_run or not may_write:
            return _result(head, may_write)
        resealed = {name: await self._keys.resealed(text) for name, text in saved.attributes if key_ids_in(name, text)}
        written = await self._node.write(
            path,
            await self._node.store(path, WholeBody(saved.body)),
            condition=Condition("absent") if head is None else Condition("generation_is", generation=head.generation),
            write_id=None,
            content_type="",
            attributes=tuple((dict(saved.attributes) | resealed).items()),
        )
        return _result(head, written.outcome != "refused")

    async def _live(self, path: str) -> Head | None:
        head = await self._node.head(path)
        return None if head is None or head.deleted else head

    async def _saved(self, path: str, head: Head) -> Saved:
        if head.body is not None:
            return Saved(head.attributes, head.body)
        pieces = [bytes(piece) async for piece in self._node.body(path, head, 0, head.size_bytes)]
        return Saved(head.attributes, b"".join(pieces))


def _result(found: Head | None, is_written: bool) -> Result:
    return "different" if not is_written else "created" if found is None else "replaced"


def _bucket_in(path: str, saved: Saved) -> buckets.Bucket:
    head = Head(0, False, "", len(saved.body), "", 0, saved.body, (), (), saved.attributes)
    try:
        return buckets.of_head(path.removeprefix(BUCKETS_START), head)
    except (KeyError, ValueError, msgspec.DecodeError) as error:
        raise InvalidArgument(f"{path[:100]!r} is damaged in the backup: {error!r}; nothing was restored") from None


def _require_root(request: Request) -> None:
    if not request.identity.root:
        raise AccessDenied("backups of the configuration are for root keys only")
