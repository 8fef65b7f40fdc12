"""The admin API of the log tier: its status, its restore drill, and restores of a bucket to a sequence number."""

from contextlib import aclosing
from typing import TYPE_CHECKING, Annotated

import msgspec

from impl.api.admin.endpoints import endpoint
from impl.base.errors import InvalidArgument, NeverWritten
from impl.base.model import LOGS_START
from impl.components.interface import TablesIn
from impl.components.logtier.interface import DrillReport, LogStatus, Rehydrated, Restored
from impl.node.versions.flusher import Flusher
from impl.protocol.operations import NO_CONDITION
from impl.services.buckets.service import Buckets
from impl.services.encryption.rotation import Rotation
from impl.services.rules.bucket import of_head, path_of

if TYPE_CHECKING:
    from impl.components.logtier.service import LogService

Seq = Annotated[int, msgspec.Meta(ge=0, lt=2**53)]


class Release(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to raise the log's low-water mark, so that the entries up to `seq` may be shipped to the origin."""

    seq: Seq


class KeyRange(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A page of the keys in a bucket that begin with `prefix`.

    `after` is the `next_after` of the previous page, or null for the first page.
    """

    bucket: str
    prefix: str = ""
    after: str | None = None


class Restore(KeyRange, frozen=True, kw_only=True):
    """A request to give a page of keys the versions that they had at the log sequence number `at`.

    By setting `is_outside_tables`, the caller asserts that no Iceberg table located elsewhere has files below the
    prefix. If `dry_run` is true, nothing is changed.
    """

    at: Seq
    dry_run: bool = False
    is_outside_tables: bool = False


class FormerLog(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The `log.name` of a log that has been removed from the configuration."""

    name: Annotated[str, msgspec.Meta(pattern="^[A-Za-z0-9-]{1,200}$")]


class LogAdmin:
    """The admin API's operations on the log tier. `service` is None on a node that has no log."""

    def __init__(
        self, buckets: Buckets, service: "LogService | None", tables_in: TablesIn, rotation: Rotation, flusher: Flusher
    ) -> None:
        self._node = buckets.node
        self._service = service
        self._buckets = buckets
        self._tables_in = tables_in
        self._flusher = flusher
        self._rotation = rotation

    @endpoint("GET", "/log", "GetLogStatus")
    async def status(self) -> LogStatus:
        """Show the watermarks of the log and of its origin, and how much of the log this node has applied."""
        return await self._log().status()

    @endpoint("POST", "/log/release", "ReleaseLog")
    async def release(self, params: Release) -> LogStatus:
        """Raise the log's low-water mark, up to which entries are shipped, if `log.low_water_mark` is `manual`."""
        tier = self._log().tier
        seq = min(params.seq, await tier.now())
        tier.around.trace.emit("Release", seq=seq, by_operator=True)
        await tier.around.log.release(seq)
        return await self.status()

    @endpoint("POST", "/log/drill", "RunRestoreDrill")
    async def drill(self) -> DrillReport:
        """Run a restore drill: read the log and all its data at the origin, and report anything missing or corrupt."""
        return await self._log().drill.run(is_full=True)

    @endpoint("POST", "/log/forget", "ForgetLog")
    async def forget(self, params: FormerLog) -> FormerLog:
        """Forget a log that is no longer configured, so that keys, tenants and tables kept for it can be removed."""
        if params.name == self._node.log_name:
            raise InvalidArgument(f"the log {params.name} is in use; remove it from the configuration first")
        written = await self._node.delete(LOGS_START + params.name, condition=NO_CONDITION, write_id=None)
        if written.outcome == "unchanged":
            raise NeverWritten(f"the cluster knows of no log {params.name}; give its log.name")
        return params

    @endpoint("POST", "/buckets/{bucket}/restore", "RestoreBucket")
    async def restore(self, params: Restore) -> Restored:
        """Restore one page of a bucket's keys to their state at a sequence number, by making new writes.

        Repeat the request with `after` set to the response's `next_after`, until that is null.
        """
        prefix = await self._prefix(params)
        await self._check_owner(params.bucket, params.at)
        if params.after is None:
            await self._check_tables(params.bucket, prefix, params.at, params.is_outside_tables)
        return await self._log().objects.restore(
            prefix, params.at, params.after, params.dry_run, self._rotation.renewed, self._flusher.after_write
        )

    @endpoint("POST", "/buckets/{bucket}/rehydrate", "RehydrateBucket")
    async def rehydrate(self, params: KeyRange) -> Rehydrated:
        """Copy one page of objects from the origin back into this node's hot tier (its local store).

        Repeat the request with `after` set to the response's `next_after`, until that is null.
        """
        return await self._log().objects.rehydrate(await self._prefix(params), params.after)

    def _log(self) -> "LogService":
        if self._service is None:
            raise InvalidArgument("this cluster has no log; see log.backend in docs/use/log-tier.md")
        return self._service

    async def _check_owner(self, name: str, at: int) -> None:
        """Raise InvalidArgument if the bucket's name belonged to another owner's bucket at the sequence number `at`.

        Any account can take the name of a deleted bucket, and must not be given that bucket's objects.
        """
        await self._log().tier.at_least(at)
        head = await self._log().objects.head(path_of(name), at)
        if head is None or head.deleted:
            return await self._check_no_blobs(name, at)
        then, now = of_head(name, head), await self._buckets.require(name)
        if then.creation_id != now.creation_id and (owner := self._buckets.account_of(then.owner)) != now.owner:
            raise InvalidArgument(
                f"at {at}, {name} was a bucket of {owner!r}, and now it is another, of {now.owner!r}; "
                f"give it to {owner!r} first"
            )

    async def _check_no_blobs(self, name: str, at: int) -> None:
        """Raise InvalidArgument if a restore would give a non-root account objects that were in no bucket at `at`.

        Objects that were stored under the name while it was not a bucket belonged to the root keys.
        """
        owner = (await self._buckets.require(name)).owner
        if self._buckets.is_root(owner):
            return
        async with aclosing(
            self._log().objects.heads(f"{name}/", None, at, self._node.advanced.list_page_paths)
        ) as heads:
            async for path, head in heads:
                if head.version_ids:
                    raise InvalidArgument(
                        f"at {at}, {path!r} was in no bucket, and now {name} belongs to {owner!r}; "
                        "give it to an account of root keys first"
                    )

    async def _check_tables(self, name: str, prefix: str, at: int, is_outside_tables: bool) -> None:
        """Raise InvalidArgument if restoring the prefix to `at` could remove files that an Iceberg table needs.

        The catalog has no history, so it is not restored. A table is safe if its current metadata file existed at `at`.
        Any other table may have newer files anywhere in the bucket, for example because of `write.data.path` or a
        change of location. If `is_outside_tables` is true, only tables that overlap the prefix are checked.
        """
        for table in await self._tables_in(await self._buckets.require(name)):
            directory, metadata = (each.removeprefix("s3://") for each in (table.location + "/", table.metadata))
            overlaps = prefix.startswith(directory) or directory.startswith(prefix) or metadata.startswith(prefix)
            if is_outside_tables and not overlaps:
                continue
            if (head := await self._log().objects.head(metadata, at)) is None or head.deleted:
                raise InvalidArgument(
                    f"the {table.description} has changed since {at}, and could lose its files; choose a "
                    f"prefix that has none of them, outside {table.location}, and give --outside-tables; or drop "
                    "it first and then register an earlier metadata file"
                )

    async def _prefix(self, params: KeyRange) -> str:
        await self._buckets.require(params.bucket)
        if not self._log().tier.settings.decides(f"{params.bucket}/"):
            raise InvalidArgument(f"the bucket {params.bucket} is not among log.buckets, so it has no log")
        return f"{params.bucket}/{params.prefix}"
