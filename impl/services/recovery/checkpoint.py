"""Reads a checkpoint from an origin and verifies it. This needs no cluster, and writes nothing."""

from dataclasses import dataclass
from typing import Final

import msgspec

from impl.base.concurrency import each
from impl.base.errors import BadSeal, CheckpointDamaged, KeyUnavailable, Unrecoverable
from impl.base.formats import UNNUMBERED
from impl.base.model import BUCKETS_START, VOLUME_OBJECTS_START, attribute
from impl.keys.cluster_keys import CANARY, Canary
from impl.keys.master import MasterKeys
from impl.origin.definition.origin import ATTRIBUTE, Origin
from impl.origin.exclusive.site import SIGNED_SINCE_PATH, SignedSince, signed_since_in
from impl.origin.remote.bucket.interface import OriginBucket
from impl.services.recovery import layout
from impl.services.recovery.layout import (
    CONFIGURATION,
    MANIFEST,
    VOLUMES,
    CheckpointManifest,
    Configuration,
    SavedRegister,
)
from impl.services.recovery.store import SectionReader, SiteStore

ATTEMPTS_MAX: Final = 8


@dataclass(frozen=True)
class ClusterCheckpoint:
    """The saved state of a cluster, as it was read from an origin and verified.

    `stored` is the sealed manifest exactly as the origin stores it. `registers` and `bodies` are keyed by path, and
    omit the data objects of volumes. `sections` has a loaded reader for each section, by name.
    """

    manifest: CheckpointManifest
    stored: bytes
    configuration: Configuration
    registers: dict[str, SavedRegister]
    bodies: dict[str, bytes]
    sections: dict[str, SectionReader]

    @property
    def volumes_ms(self) -> int:
        """The time up to which the saved volumes contain all flushed writes, or 0 if volumes were never saved."""
        return self.manifest.section(VOLUMES).taken_ms

    @property
    def signed_since(self) -> SignedSince | None:
        """The times since which the site has signed its labels, or None if a release before 1.1 saved its settings."""
        if self.manifest.section(layout.SETTINGS).format == UNNUMBERED:
            return None
        return signed_since_in(self.bodies.get(SIGNED_SINCE_PATH))

    def incomplete_buckets(self) -> list[str]:
        """Return the names of the buckets that a recovery cannot fully restore, as some objects go to no origin."""
        origins, ships_all = self.origins(), self.configuration.ships_all
        names = (path.removeprefix(BUCKETS_START) for path in self.registers if path.startswith(BUCKETS_START))
        return [name for name in names if (origins[name].is_partial if name in origins else not ships_all(f"{name}/"))]

    def origins(self) -> dict[str, Origin]:
        """Return the origin of each saved bucket that has one of its own, by bucket name."""
        return _origins(self.registers)


async def read_checkpoint(
    origin_bucket: OriginBucket, prefix: str, keys: MasterKeys, stored: bytes | None = None
) -> ClusterCheckpoint:
    """Read, decrypt and verify the checkpoint under a prefix of an origin.

    The data objects of volumes are not downloaded. Only their presence and size are checked.

    Args:
        stored: The sealed manifest of the checkpoint to read, or None for the origin's current manifest.

    Raises:
        Unrecoverable: The checkpoint is missing, damaged or elsewhere, or `keys` lacks a master key that it needs.
        OriginError: A request to the origin failed.
    """
    store = SiteStore(origin_bucket, prefix)
    if stored is not None:
        return await _read(store, stored, keys)
    stored = await _stored_manifest(store)
    for _ in range(ATTEMPTS_MAX):
        try:
            return await _read(store, stored, keys)
        except CheckpointDamaged:
            before, stored = stored, await _stored_manifest(store)
            if stored == before:  # otherwise its site is running, and may have collected the chunk
                raise
    return await _read(store, stored, keys)


def manifest_in(stored: bytes, keys: MasterKeys) -> CheckpointManifest:
    """Decrypt and return a checkpoint's manifest, given the bytes that the origin stores.

    Raises:
        CheckpointDamaged: The bytes are malformed or were altered.
        Unrecoverable: The checkpoint is at another origin, or the master key is not in `keys`.
        NewerFormat: A later release has written the checkpoint.
    """
    damaged = CheckpointDamaged(f"{MANIFEST} is damaged; restore that object at the origin")
    if (header := layout.header_in(stored)) is None:
        raise damaged
    if header.moved_to:
        raise Unrecoverable(f"the state of this site is at {header.moved_to}; recover from there")
    try:
        return layout.open_manifest(header, keys)
    except BadSeal:
        raise damaged from None
    except KeyUnavailable:
        raise Unrecoverable(
            f"the state is sealed with the master key {header.sealed.split('.')[1]}, which was not given; give "
            "the site's master.key, the first key of its encryption.keys, or else its auth.cluster_secret"
        ) from None


async def _stored_manifest(store: SiteStore) -> bytes:
    stored, etag = await store.manifest()
    if etag is None:
        raise CheckpointDamaged(
            f"there is no saved state at {store.prefix}{MANIFEST}; check endpoint, bucket and prefix"
        )
    return stored


async def _read(store: SiteStore, stored: bytes, keys: MasterKeys) -> ClusterCheckpoint:
    manifest = manifest_in(stored, keys)
    sections = {name: await SectionReader(store, manifest, name).load({}) for name in manifest.sections}
    for bucket, origin in _origins(sections[layout.SETTINGS].registers).items():
        if origin.is_partial:  # its catalog may be from the time of another origin
            sections.pop(layout.TABLES_START + bucket, None)
    registers: dict[str, SavedRegister] = {}
    bodies: dict[str, bytes] = {}
    for reader in sections.values():
        wanted = {path: one for path, one in reader.registers.items() if not path.startswith(VOLUME_OBJECTS_START)}
        registers |= wanted
        bodies.update(zip(wanted, await each(reader.content, [one.body for one in wanted.values()]), strict=True))
    if VOLUMES in sections:
        await _require_chunks(sections[VOLUMES])
    _require_keys(msgspec.json.decode(bodies[CANARY], type=Canary), keys)
    del registers[CONFIGURATION]
    configuration = msgspec.json.decode(bodies.pop(CONFIGURATION), type=Configuration)
    return ClusterCheckpoint(manifest, stored, configuration, registers, bodies, sections)


def _origins(registers: dict[str, SavedRegister]) -> dict[str, Origin]:
    return {
        path.removeprefix(BUCKETS_START): msgspec.json.decode(text, type=Origin)
        for path, register in registers.items()
        if path.startswith(BUCKETS_START) and (text := attribute(register.attributes, ATTRIBUTE))
    }


async def _require_chunks(reader: SectionReader) -> None:
    sizes = await reader.store.sizes(reader.prefix)
    for key, chunk in reader.chunks().items():
        if sizes.get(key) != chunk.size_bytes:
            raise reader.damage(key, "was altered" if key in sizes else "is missing")


def _require_keys(canary: Canary, keys: MasterKeys) -> None:
    needed = {key_id: use for key_id, use in canary.items() if use.state in ("active", "retiring")}
    if missing := [f"{use.name} ({key_id})" for key_id, use in needed.items() if key_id not in keys.by_id]:
        raise Unrecoverable(
            f"the site also used these master keys: {', '.join(missing)}; give all of its encryption.keys, and its "
            "auth.cluster_secret if that was never rotated out"
        )
