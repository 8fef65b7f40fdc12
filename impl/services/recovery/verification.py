"""The dry run that verifies that a site could be recovered. It needs no cluster, and writes nothing."""

from collections.abc import Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, contextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from typing import Final

import msgspec

from impl.access.iam.store import START as ACCOUNTS_START
from impl.base.concurrency import each
from impl.base.environment import Random
from impl.base.errors import AmberioError, CheckpointDamaged, NotAtOrigin, Unrecoverable
from impl.base.model import BUCKETS_START, VOLUME_CATALOG, attribute
from impl.keys.master import MasterKeys
from impl.origin.definition.origin import RESERVED, SEALED_KEY, SITE_START, AccessKey, Origin, StoredKey
from impl.origin.remote.bucket import labels, records
from impl.origin.remote.bucket.fence import read_fence
from impl.origin.remote.bucket.interface import OriginBucket, OriginEntry
from impl.origin.remote.bucket.outdated import is_marked
from impl.services.encryption.rotation import sealed_in
from impl.services.recovery.checkpoint import ClusterCheckpoint, read_checkpoint
from impl.services.recovery.layout import MANIFEST, TABLES_START, VOLUMES, header_in
from impl.services.recovery.store import SiteStore
from impl.services.recovery.version_check import check_records

SAMPLED_CHUNKS: Final = 16
ATTEMPTS_MAX: Final = 3
PROBLEMS_MAX: Final = 20
CLOCK_SKEW_MS_MAX: Final = 15 * 60_000
"""The difference of clocks beyond which S3 refuses a request."""
SAMPLED_LABELS: Final = 64

OpenOrigin = Callable[[Origin, AccessKey | None], OriginBucket]
"""A function that connects to an origin, given its stored access key or None if it has no stored key.

Object keys passed to the result must include the origin's prefix. The caller must close the result.
"""


class RecoveryCheck(msgspec.Struct):
    """The result of a dry run of a recovery. The recovery would work if `problems` is empty.

    The counts and times describe the state that would be restored. A time is 0 if it is unknown or does not apply.
    `damaged` is the name of a checkpoint section that must be saved again, "" if the manifest must be, or null.
    """

    problems: list[str] = []
    damaged: str | None = None
    written_ms: int = 0
    complete_until_ms: int = 0
    volumes_ms: int = 0
    buckets: int = 0
    accounts: int = 0
    tables: int = 0
    volumes: int = 0
    incomplete_buckets: list[str] = []

    def lines(self) -> list[str]:
        """Return lines of text that describe what a recovery would restore. The problems are not included."""
        times = {
            "the state was saved at": self.written_ms,
            "write-back is complete until": self.complete_until_ms,
            "volumes are as flushed at": self.volumes_ms,
        }
        counts = f"buckets: {self.buckets}, accounts: {self.accounts}, tables: {self.tables}, volumes: {self.volumes}"
        lines = [
            f"{text} {datetime.fromtimestamp(ms / 1000, UTC):%Y-%m-%dT%H:%M:%SZ}" for text, ms in times.items() if ms
        ]
        if names := ", ".join(self.incomplete_buckets):
            lines.append(f"these buckets come back EMPTY or incomplete, as their objects went to no origin: {names}")
        return [*lines, counts] if lines else []

    @contextmanager
    def checking(self, what: str = "") -> Iterator[None]:
        """Catch an `AmberioError` in the `with` block, and add it to `problems`, prefixed with `what`."""
        try:
            yield
        except AmberioError as error:
            self.problems = [*self.problems, f"{what}: {error}" if what else str(error)][:PROBLEMS_MAX]
            if isinstance(error, CheckpointDamaged):
                self.damaged = error.section


async def verify(
    origin_bucket: OriginBucket,
    prefix: str,
    keys: MasterKeys,
    open_origin: OpenOrigin,
    sampler: Random | None = None,
    *,
    with_versions: bool = True,
) -> RecoveryCheck:
    """Check that a site could be recovered with these master keys from the checkpoint under `prefix`.

    The check reads the checkpoint, unseals its secrets, and connects to each origin to find the metadata of tables and
    the records of versions. Nothing is written. Failures are not raised, but returned in `problems`.

    Args:
        sampler: If given, only a random sample of the chunks of volumes and the records of versions is read.
        with_versions: Whether to check the records of versions at all.
    """
    store = SiteStore(origin_bucket, prefix)
    for _ in range(ATTEMPTS_MAX):
        found = RecoveryCheck()
        with found.checking():
            checkpoint = await read_checkpoint(origin_bucket, prefix, keys)
            _check_registers(found, checkpoint, keys)
            versions = partial(check_records, found.checking, sampler) if with_versions else None
            await _check_origins(found, checkpoint, store, keys, open_origin, versions=versions)
            with found.checking():
                await _check_volumes(checkpoint, sampler)
            if found.problems and (await store.manifest())[0] != checkpoint.stored:
                continue  # its site is running, and may have deleted what that manifest named
        break
    return found


async def require_no_copy(checkpoint: ClusterCheckpoint, store: SiteStore) -> None:
    """Raise `Unrecoverable` if a site with unsigned labels would be recovered from a copy of its default origin.

    A copy gives every object a new Last-Modified, so those labels would not be believed (`SignedSince`). A forged label
    is new too, but leaves the other objects old. The check takes a sample of the records and of the ordinary objects.

    A checkpoint from before release 1.1 makes the site believe every label. It is therefore refused if the origin
    received it long after it was sealed, because a writer there may have put it in the place of a later one.
    """
    if (since := checkpoint.signed_since) is None:
        stored = await store.origin_bucket.head(store.prefix + MANIFEST)
        if stored.modified_at_ms > checkpoint.manifest.written_ms + CLOCK_SKEW_MS_MAX:
            raise Unrecoverable(
                "this checkpoint is from before release 1.1, and was copied or put back since, so the ACLs, locks and "
                "encrypted objects at this origin may be forged; give --trust-unsigned if nobody has altered them"
            )
        return
    if not since.envelopes_ms or checkpoint.manifest.home.bucket:
        return

    async def has_first_format(key: str) -> bool:
        with suppress(NotAtOrigin):
            return labels.has_first_format(await store.origin_bucket.head(key))
        return False

    sampled: list[OriginEntry] = []
    for after in (f"{RESERVED}versions/", RESERVED.replace("/", "0")):
        sampled += (await store.origin_bucket.sample(store.prefix, store.prefix + after, SAMPLED_LABELS)).objects
    is_all_new = all(entry.modified_at_ms >= since.envelopes_ms for entry in sampled)
    if is_all_new and any(await each(has_first_format, [entry.key for entry in sampled])):
        raise Unrecoverable(
            "this origin looks like a copy, in which objects from before release 1.1 would lose their locks and ACLs, "
            "and could not be decrypted; give --trust-unsigned if you made the copy and nobody has altered it"
        )


async def require_latest(checkpoint: ClusterCheckpoint, store: SiteStore) -> None:
    """Raise `Unrecoverable` if a site has marked a checkpoint as outdated, when it went on without that origin.

    Raises OriginError if the marker cannot be read.
    """
    manifest = checkpoint.manifest
    if await is_marked(store.origin_bucket, store.prefix, manifest.epoch, manifest.home.origin_id):
        raise Unrecoverable(
            "this checkpoint is outdated, because its site went on without writing to this origin; it may bring back "
            "access keys and policies that were revoked since; recover from the site's last origin if there is one"
        )


def _check_registers(found: RecoveryCheck, checkpoint: ClusterCheckpoint, keys: MasterKeys) -> None:
    found.written_ms, found.complete_until_ms = checkpoint.manifest.written_ms, checkpoint.manifest.complete_until_ms
    found.incomplete_buckets = checkpoint.incomplete_buckets()
    found.volumes = len(msgspec.json.decode(checkpoint.bodies.get(VOLUME_CATALOG, b"[]")))
    found.volumes_ms = checkpoint.volumes_ms if found.volumes else 0
    for path, register in checkpoint.registers.items():
        found.buckets += path.startswith(BUCKETS_START)
        found.accounts += path.startswith(ACCOUNTS_START)
        found.tables += attribute(register.attributes, "kind") == "table"
        for _, sealed in sealed_in(path, register.attributes):
            with found.checking(path):
                keys.key_of(sealed).decrypt(sealed)


async def _check_origins(
    found: RecoveryCheck,
    checkpoint: ClusterCheckpoint,
    home: SiteStore,
    keys: MasterKeys,
    open_origin: OpenOrigin,
    *,
    versions: Callable[[SiteStore, str], Awaitable[None]] | None,
) -> None:
    await read_fence(home.origin_bucket, home.prefix)
    origins = checkpoint.origins()
    buckets = {
        path.removeprefix(BUCKETS_START): one
        for path, one in checkpoint.registers.items()
        if path.startswith(BUCKETS_START)
    }
    versioned = {name for name, register in buckets.items() if attribute(register.attributes, "versioning")}
    for bucket, newest in origins.items():
        for origin in newest.in_use:
            with found.checking(f"the origin {origin.location.url} of {bucket}"):
                async with AsyncExitStack() as opened:
                    origin_bucket = open_origin(origin, _key_of(origin, checkpoint, keys))
                    opened.push_async_callback(origin_bucket.close)
                    await origin_bucket.sample(origin.location.prefix + SITE_START)
                    store = SiteStore(origin_bucket, origin.location.prefix)
                    if not (origin.is_shared or origin.is_read_only):
                        await _require_no_successor(checkpoint, store)
                    if versions and not origin.is_shared:
                        attachment = origin.id if bucket in versioned else ""
                        await versions(store, attachment)
                    if not newest.transfer:
                        await _check_tables(found, checkpoint, bucket, store)
    if not checkpoint.manifest.home.bucket:
        for bucket in sorted(buckets.keys() - origins.keys()):
            await _check_tables(found, checkpoint, bucket, SiteStore(home.origin_bucket, f"{home.prefix}{bucket}/"))
        if versions:
            await versions(home, records.DEFAULT_ATTACHMENT if versioned - origins.keys() else "")


async def _require_no_successor(checkpoint: ClusterCheckpoint, store: SiteStore) -> None:
    """Raise `Unrecoverable` if one of a checkpoint's origins shows that a later site has saved its own state."""
    header, manifest = header_in((await store.manifest())[0]), checkpoint.manifest
    if header is not None and header.site == manifest.site and header.epoch > manifest.epoch:
        raise Unrecoverable(
            f"a later site (epoch {header.epoch}) has used it, so this checkpoint is outdated; recover from "
            f"{header.moved_to or 'that origin'}, or delete {MANIFEST} at that origin to give up the later state"
        )


def _key_of(origin: Origin, checkpoint: ClusterCheckpoint, keys: MasterKeys) -> AccessKey | None:
    if not isinstance(origin.credentials, StoredKey):
        return None
    if (saved := checkpoint.registers.get(origin.credentials.path)) is None:
        raise Unrecoverable("its credentials are missing; set them again with `amberio origin change`")
    return msgspec.json.decode(keys.open(attribute(saved.attributes, SEALED_KEY), saved.path), type=AccessKey)


async def _check_tables(found: RecoveryCheck, checkpoint: ClusterCheckpoint, bucket: str, store: SiteStore) -> None:
    async def check(location: str) -> None:
        with found.checking(f"the table with the metadata {location}"):
            await store.origin_bucket.head(store.prefix + location.removeprefix(f"s3://{bucket}/"))

    if reader := checkpoint.sections.get(TABLES_START + bucket):
        await each(
            check, list(filter(None, (attribute(one.attributes, "metadata") for one in reader.registers.values())))
        )


async def _check_volumes(checkpoint: ClusterCheckpoint, sampler: Random | None) -> None:
    if (reader := checkpoint.sections.get(VOLUMES)) is None:
        return
    chunks = list(reader.chunks().values())
    if sampler is not None:
        chunks = sorted(chunks, key=lambda _: sampler.uniform())[:SAMPLED_CHUNKS]
    for first in range(0, len(chunks), SAMPLED_CHUNKS):
        await each(reader.content, chunks[first : first + SAMPLED_CHUNKS])
