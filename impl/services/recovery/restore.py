"""Restoration of a checkpoint into an empty cluster. Nodes may run it concurrently, and repeat it after a crash."""

from functools import partial

import msgspec
from msgspec.structs import replace

from impl.base.concurrency import each
from impl.base.model import BUCKETS_START, CONTROL_START, WholeBody, attribute, with_attribute
from impl.origin.definition import origin as definition
from impl.origin.definition.interface import RoutedNode
from impl.protocol.operations import Condition
from impl.services.encryption.rotation import IMPORT_RECORDED
from impl.services.recovery.checkpoint import ClusterCheckpoint
from impl.services.recovery.contents import section_of
from impl.services.recovery.layout import SETTINGS, TABLES_START, VOLUMES, SavedRegister
from impl.services.recovery.record import CheckpointRecord, Outdated, add_warehouse, change_record


async def restore(node: RoutedNode, checkpoint: ClusterCheckpoint, epoch: int) -> None:
    """Write a checkpoint's registers into a new cluster. The data objects of volumes are left to `Extents`.

    Args:
        epoch: The epoch of the new site, which must be higher than the checkpoint's.

    Raises:
        AmberioError: A write failed. The call may be repeated, on any node.
    """
    manifest, node = checkpoint.manifest, node.stores()[0]
    assert epoch > manifest.epoch, "the new site replaces the manifests of the old one"
    begun = CheckpointRecord(
        manifest.site,
        epoch,
        manifest.home,
        inherited=checkpoint.stored,
        is_restoring=True,
        lacks_extents=VOLUMES in manifest.sections,
        outdated=tuple(Outdated(home, {}) for home in manifest.outdated),
    )
    if not (await change_record(node, lambda found: found if found.epoch == epoch else begun)).is_restoring:
        return
    for name in manifest.sections:
        if name.startswith(TABLES_START):
            await add_warehouse(node, name.removeprefix(TABLES_START))
    registers = {path: _still_attached(saved) for path, saved in checkpoint.registers.items()}
    for stage in sorted(set(map(_stage, checkpoint.registers))):
        paths = [path for path in checkpoint.registers if _stage(path) == stage]
        await each(lambda path: restore_register(node, registers[path], checkpoint.bodies[path]), paths)
    await restore_register(node, SavedRegister(IMPORT_RECORDED, "", "restored", b""), b"")  # the canary is complete
    await change_record(node, partial(replace, is_restoring=False))


async def restore_register(node: RoutedNode, saved: SavedRegister, body: bytes) -> None:
    """Write a saved register into the cluster, unless its path has ever been written there.

    The condition keeps a slow node from undoing a later change or deletion. Errors of the write propagate.
    """
    await node.write(
        saved.path,
        replace(await node.store(saved.path, WholeBody(body)), etag=saved.etag),
        condition=Condition("generation_is", generation=0),
        write_id=None,
        content_type=saved.content_type,
        attributes=saved.attributes,
    )


def _still_attached(saved: SavedRegister) -> SavedRegister:
    """Return a saved register with any unfinished detachment of the kind "leave" cancelled.

    Such a transfer looks nothing up at the origin, so at a recovered site it would end without the versions that must
    stay in the cluster.
    """
    text = attribute(saved.attributes, definition.ATTRIBUTE) if saved.path.startswith(BUCKETS_START) else ""
    if not text or (origin := msgspec.json.decode(text, type=definition.Origin)).transfer != "leave":
        return saved
    attached = definition.encode(replace(origin, transfer=""))
    return replace(saved, attributes=with_attribute(saved.attributes, definition.ATTRIBUTE, attached))


def _stage(path: str) -> int:
    """Return the stage, from 0 to 3, in which a register is restored.

    Keys and accounts come first, then buckets, then their contents. The catalog of volumes follows their journals.
    """
    if path.startswith(CONTROL_START):
        return 0 if section_of(path) == SETTINGS else 3
    return 1 if path.startswith(BUCKETS_START) else 2
