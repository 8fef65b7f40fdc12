"""Writes a checkpoint into an empty cluster. Any nodes may do that concurrently, and repeat it after a crash."""

from functools import partial

import msgspec
from msgspec.structs import replace

from impl.base.concurrency import each
from impl.base.model import BUCKETS_START, CONTROL_START, WholeBody, attribute, with_attribute
from impl.origin import definition
from impl.origin.interface import RoutedNode
from impl.protocol.operations import Condition
from impl.services.encryption.rotation import IMPORT_RECORDED
from impl.services.recovery.checkpoint import Checkpoint
from impl.services.recovery.contents import section_of
from impl.services.recovery.layout import SETTINGS, TABLES_START, VOLUMES, SavedRegister
from impl.services.recovery.record import CheckpointRecord, add_warehouse, change_record


async def restore(node: RoutedNode, checkpoint: Checkpoint, epoch: int) -> None:
    """Restore all but the objects of volumes, which follow later. `epoch` is the new site's. Raises AmberioError."""
    manifest, node = checkpoint.manifest, node.stores()[0]
    assert epoch > manifest.epoch, "the new site replaces the manifests of the old one"
    begun = CheckpointRecord(
        manifest.site,
        epoch,
        manifest.home,
        inherited=checkpoint.stored,
        is_restoring=True,
        lacks_extents=VOLUMES in manifest.sections,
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
    """Write a register unless it has ever been written: a slow node must not undo a delete. Raises AmberioError."""
    await node.write(
        saved.path,
        replace(await node.store(saved.path, WholeBody(body)), etag=saved.etag),
        condition=Condition("generation_is", generation=0),
        write_id=None,
        content_type=saved.content_type,
        attributes=saved.attributes,
    )


def _still_attached(saved: SavedRegister) -> SavedRegister:
    """Cancel a detach with `leave`. It looks nothing up, so it would end without the versions that must stay."""
    text = attribute(saved.attributes, definition.ATTRIBUTE) if saved.path.startswith(BUCKETS_START) else ""
    if not text or (origin := msgspec.json.decode(text, type=definition.Origin)).transfer != "leave":
        return saved
    attached = definition.encode(replace(origin, transfer=""))
    return replace(saved, attributes=with_attribute(saved.attributes, definition.ATTRIBUTE, attached))


def _stage(path: str) -> int:
    """Keys and accounts, then buckets, then what is in them; the catalog of volumes after their journals."""
    if path.startswith(CONTROL_START):
        return 0 if section_of(path) == SETTINGS else 3
    return 1 if path.startswith(BUCKETS_START) else 2
