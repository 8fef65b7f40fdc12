"""Backup and restore of the cluster's configuration: bucket settings, identities, policies and limits.

Each register is read and written separately. A backup is therefore not an atomic snapshot, and a restore can be
repeated. Both operations require a root key, because anyone who may restore identities can assume any of them.

A restore fails closed. All settings of a bucket are in one register, so its grants never apply without its
restrictions. A restore never grants access to a bucket that `init_scan` has found, because the origin does not record
who owns the objects.
"""

from contextlib import suppress
from typing import Annotated, Final, Literal

import msgspec
from msgspec.structs import replace

from impl.access.iam import store as accounts
from impl.api.admin import limits
from impl.api.admin.endpoints import endpoint
from impl.api.http.exchange import Request
from impl.base.environment import Random
from impl.base.errors import BadSeal, Conflict, InvalidArgument, KeyUnavailable
from impl.base.model import BUCKETS_START, Attributes, Head, WholeBody
from impl.base.s3_errors import AccessDenied
from impl.base.text_limits import STORED
from impl.keys.cluster_keys import ClusterKeys
from impl.keys.master import key_ids_in
from impl.origin.definition.interface import TieredNode
from impl.origin.definition.origin import KEYS_START, Origin
from impl.protocol.operations import Condition
from impl.services.buckets.origins import Attachments
from impl.services.buckets.service import write_bucket
from impl.services.registers import live_head, walk, whole_body
from impl.services.rules import bucket as buckets
from impl.services.stores import is_hidden, require_all_logs, walk_stores
from impl.storage import early

TRIES_MAX: Final = 8
STARTS: Final = (accounts.START, limits.REGISTER, KEYS_START, BUCKETS_START)
RestoreResult = Literal["created", "replaced", "same", "different"]


class Saved(msgspec.Struct, frozen=True):
    """The attributes and the body of one register (a replicated record) in a backup."""

    attributes: Annotated[Attributes, STORED]
    body: bytes


class Backup(msgspec.Struct, frozen=True):
    """A backup of the cluster's bucket settings, identities, policies and limits.

    `registers` maps the path of each record to its content. Secrets in the records are encrypted with the cluster's
    master keys. `left_out` has messages about buckets that are missing from the backup because the nodes' configuration
    hides them.
    """

    format: Literal[1]
    registers: dict[str, Saved]
    left_out: list[str] = []


class Import(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to restore a backup of the configuration.

    Missing records are created. If `replace` is true, records that differ from the backup are overwritten as well,
    unless a bucket would lose its versioning or object lock. If `dry_run` is true, nothing is written.
    """

    backup: Backup
    replace: bool = False
    dry_run: bool = False


class ConfigurationAdmin:
    """The section of the admin API that backs up and restores bucket settings, identities, policies and limits."""

    def __init__(self, node: TieredNode, keys: ClusterKeys, attachments: Attachments, random: Random) -> None:
        self._attachments = attachments
        self._node = node
        self._keys = keys
        self._random = random

    @endpoint("POST", "/configuration/export", "ExportConfiguration")
    async def export(self, request: Request) -> Backup:
        """Return a backup of all bucket settings, identities, policies and limits. A root key is required."""
        _require_root(request)
        registers = {}
        for start in STARTS:
            async for path, _ in walk(self._node, start):
                if (head := await live_head(self._node, path)) is not None:
                    registers[path] = await self._saved(path, head)
        return Backup(1, registers, await self._left_out())

    @endpoint("POST", "/configuration/import", "ImportConfiguration")
    async def restore(self, params: Import, request: Request) -> dict[str, RestoreResult]:
        """Restore the records of a configuration backup that the cluster lacks. A root key is required.

        The result maps the path of each record to "created", "replaced", "same" (it already matched the backup) or
        "different" (it still differs from the backup).
        """
        _require_root(request)
        self._check(params.backup)
        registers = params.backup.registers
        for bucket in (_bucket_in(path, saved) for path, saved in registers.items() if path.startswith(BUCKETS_START)):
            if bucket.origin and await live_head(self._node, BUCKETS_START + bucket.name) is None:
                await self._attachments.require_unused(bucket.origin, bucket.name)
        buckets_last = sorted(registers, key=lambda path: path.startswith(BUCKETS_START))
        return {path: await self._restore(path, params) for path in buckets_last}

    async def _left_out(self) -> list[str]:
        lines = [
            f"the bucket {path.removeprefix(BUCKETS_START)} is hidden by log.buckets"
            async for store, path, _ in walk_stores(self._node, BUCKETS_START)
            if is_hidden(self._node, store, path)
        ]
        try:
            await require_all_logs(self._node)
        except Conflict as error:
            lines.append(str(error))
        return lines

    async def _restore(self, path: str, params: Import) -> RestoreResult:
        """Restore one register from the backup, read it back, and return what was done.

        A refused write is retried, because an import may create the register concurrently.
        """
        result: RestoreResult = "same"
        for _ in range(TRIES_MAX):
            head = await live_head(self._node, path)
            if path.startswith(BUCKETS_START):
                step = await self._restore_bucket(_bucket_in(path, params.backup.registers[path]), head, params)
            else:
                step = await self._restore_register(path, head, params)
            if step == "same":
                return result
            if step == "different" or params.dry_run:
                return step
            result = step
        return "different"

    def _check(self, backup: Backup) -> None:
        for path, saved in backup.registers.items():
            if not path.startswith(STARTS):
                raise InvalidArgument(f"{path[:100]!r} is not part of a configuration; nothing was restored")
            if path.startswith(BUCKETS_START):
                _bucket_in(path, saved)
            needed = {key_id for pair in saved.attributes for key_id in key_ids_in(*pair)}
            if missing := needed - self._keys.keys.by_id.keys():
                raise InvalidArgument(
                    f"the backup needs the master keys {', '.join(sorted(missing))}; add them, or the former "
                    "auth.cluster_secret, to encryption.keys"
                )

    async def _restore_bucket(self, wanted: buckets.Bucket, head: Head | None, params: Import) -> RestoreResult:
        token = self._random.token()
        if head is None:
            if await self._node.awaits_import(f"{wanted.name}/"):
                return "different"
            wanted = wanted.restored(token)  # a request to the deleted bucket must not reach this one
            wanted = replace(wanted, origin=_attaching(wanted.origin, self._node.quorum_time().latest_ms))
        else:
            found = buckets.of_head(wanted.name, head)
            if found.owner not in ("", wanted.owner) and not found.is_same(wanted):
                return "different"  # another account has taken the name, and the objects are its own
            wanted = replace(wanted, etag=found.etag, creation_id=found.creation_id, created_ms=found.created_ms)
            wanted = wanted.with_documents(restrictions=found.restrictions)  # a backup has no tables or data filters
            if _attaching(wanted.origin) == _attaching(found.origin):
                wanted = replace(wanted, origin=found.origin)
            if wanted == found:
                return "same"
            if wanted.origin != found.origin:
                return "different"  # only attaching and detaching deal with the objects that it has
            if not params.replace or found.is_placeholder or _loses_protection(found, wanted):
                return "different"
        if not params.dry_run:
            if head is None and wanted.origin is not None:
                await self._attachments.claim(wanted.name, wanted.origin)
            await write_bucket(self._node, wanted, token)
        return _result(head)

    async def _restore_register(self, path: str, head: Head | None, params: Import) -> RestoreResult:
        saved = params.backup.registers[path]
        if head is not None and self._opened(await self._saved(path, head)) == self._opened(saved):
            return "same"
        if head is not None and not params.replace:
            return "different"
        if params.dry_run:
            return _result(head)
        resealed = {name: await self._keys.resealed(text) for name, text in saved.attributes if key_ids_in(name, text)}
        await self._node.write(
            path,
            await self._node.store(path, WholeBody(saved.body)),
            condition=Condition("absent") if head is None else Condition("generation_is", generation=head.generation),
            write_id=None,
            content_type="",
            attributes=tuple((dict(saved.attributes) | resealed).items()),
        )
        return _result(head)

    def _opened(self, saved: Saved) -> tuple[object, dict[str, str | bytes]]:
        """Return a register's body and attributes in a form that can be compared.

        The result does not depend on which master key encrypted the secrets, or on which changes led to this state.
        """
        attributes: dict[str, str | bytes] = dict(saved.attributes)
        for name, text in saved.attributes:
            with suppress(BadSeal, KeyUnavailable):
                attributes[name] = self._keys.keys.key_of(text).decrypt(text)
        if "journal" in attributes:
            with suppress(msgspec.DecodeError):
                return accounts.records_in(saved.body, attributes["journal"]), attributes | {"journal": ""}
        return saved.body, attributes

    async def _saved(self, path: str, head: Head) -> Saved:
        return Saved(head.attributes, await whole_body(self._node, path, head))


def _result(found: Head | None) -> RestoreResult:
    return "created" if found is None else "replaced"


def _attaching(origin: Origin | None, now_ms: int = 0) -> Origin | None:
    """Return an origin as it must be stored for a bucket that is attached to it at `now_ms`.

    An exclusive origin begins with a transfer, because the cluster may have registers under the bucket's name. None and
    shared origins are returned unchanged.
    """
    if origin is None or origin.is_shared:
        return origin
    return replace(
        origin, transfer=origin.transfer or "attach", exclusive_since_ms=0 if origin.is_read_only else now_ms
    )


def _loses_protection(found: buckets.Bucket, wanted: buckets.Bucket) -> bool:
    keeps_versions = wanted.is_versioned or found.versioning in ("", wanted.versioning)
    return not keeps_versions or found.documents.object_lock not in (None, wanted.documents.object_lock)


def _bucket_in(path: str, saved: Saved) -> buckets.Bucket:
    head = Head(0, False, "", len(saved.body), "", 0, saved.body, (), (), saved.attributes)
    try:
        return buckets.of_head(path.removeprefix(BUCKETS_START), early.bucket_head(head))
    except (KeyError, ValueError, msgspec.DecodeError) as error:
        raise InvalidArgument(f"{path[:100]!r} is damaged in the backup: {error!r}; nothing was restored") from None


def _require_root(request: Request) -> None:
    if not request.identity.root:
        raise AccessDenied("backups of the configuration are for root keys only")
