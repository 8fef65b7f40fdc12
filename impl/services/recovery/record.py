"""What the cluster remembers of its checkpoint, so that no node has to ask the origin whether it is up to date."""

from collections.abc import Callable
from typing import Final

import msgspec

from impl.base.errors import Overloaded
from impl.base.model import CONTROL_START, SYSTEM_START, Head, WholeBody
from impl.node.interface import ObjectNode
from impl.protocol.operations import Condition
from impl.services.recovery.layout import Home
from impl.services.registers import live_head, whole_body

RECORD: Final = SYSTEM_START + "checkpoint"
WAREHOUSES_START: Final = CONTROL_START + "saved-catalogs/"
"""Followed by a bucket: a register that exists before its catalog is read for a checkpoint."""
ATTEMPTS_MAX: Final = 32


class Published(msgspec.Struct, frozen=True):
    """A manifest that the origin has had: its sections, and the generations of buckets and canary."""

    sequence: int = 0
    digests: dict[str, str] = {}
    taken_ms: dict[str, int] = {}
    generations: dict[str, int] = {}
    complete_until_ms: int = 0


class CheckpointRecord(msgspec.Struct, frozen=True):
    """The value of the register RECORD; `site` and `epoch` are as in a `Manifest`."""

    site: str = ""
    epoch: int = 0
    home: Home | None = None
    published: Published = Published()
    pointers: tuple[str, ...] = ()
    """The ids of the other origins that say where the checkpoint is."""
    retired_keys: tuple[str, ...] = ()
    """Master keys that only the checkpoint may still need."""
    verified_ms: int = 0
    problems: tuple[str, ...] = ()
    """What the last verification has found."""
    inherited: bytes = b""
    """The sealed manifest that the site was recovered from, until it has published its own."""
    is_restoring: bool = False
    lacks_extents: bool = False
    """Whether objects of volumes may be only in the checkpoint."""


async def read_record(node: ObjectNode) -> CheckpointRecord:
    """The current record; the default one if there is none. Raises NoQuorum."""
    return await _decoded(node, await node.head(RECORD))


async def change_record(node: ObjectNode, edit: Callable[[CheckpointRecord], CheckpointRecord]) -> CheckpointRecord:
    """Change the record atomically, and return it. Raises Overloaded, and the errors of writes."""
    for _ in range(ATTEMPTS_MAX):
        head = await node.head(RECORD)
        found = await _decoded(node, head)
        if (changed := edit(found)) == found:
            return found
        unchanged = Condition("generation_is", generation=head.generation if head else 0)
        body = WholeBody(msgspec.msgpack.encode(changed))
        if (await node.put(RECORD, body, condition=unchanged, write_id=None, content_type="")).outcome != "refused":
            return changed
    raise Overloaded("the record of the checkpoint keeps changing; try again")


async def is_warehouse(node: ObjectNode, bucket: str) -> bool:
    """May a checkpoint name objects of this bucket? Usually answered from memory. Raises NoQuorum."""
    return await live_head(node, WAREHOUSES_START + bucket) is not None


async def add_warehouse(node: ObjectNode, bucket: str) -> None:
    """Make `is_warehouse` true. Raises the errors of writes."""
    if not await is_warehouse(node, bucket):
        await node.put(WAREHOUSES_START + bucket, b"", condition=Condition("absent"), write_id=None, content_type="")


async def _decoded(node: ObjectNode, head: Head | None) -> CheckpointRecord:
    return (
        CheckpointRecord()
        if head is None
        else msgspec.msgpack.decode(await whole_body(node, RECORD, head), type=CheckpointRecord)
    )
