"""The cluster's record of its checkpoint, which shows whether that is up to date without asking the origin."""

from collections.abc import Callable, Iterable
from typing import Final

import msgspec

from impl.base.errors import Overloaded
from impl.base.model import BUCKETS_START, CONTROL_START, SYSTEM_START, Head, WholeBody
from impl.keys.cluster_keys import CANARY
from impl.node.interface import ObjectNode
from impl.origin.definition.origin import Origin
from impl.protocol.operations import Condition
from impl.services.recovery.layout import Home, SavedRegister
from impl.services.registers import live_head, whole_body

RECORD: Final = SYSTEM_START + "checkpoint"
WAREHOUSES_START: Final = CONTROL_START + "saved-catalogs/"
"""The path prefix of the registers that flag buckets whose table catalogs may be in the checkpoint.

The bucket's name follows the prefix. The register is created before the catalog is first read for a checkpoint.
"""
ATTEMPTS_MAX: Final = 32


class Published(msgspec.Struct, frozen=True):
    """A summary of the latest checkpoint manifest that is known to have reached the origin.

    `digests` and `taken_ms` are keyed by section name. `generations` has the saved generation of each bucket's register
    and of the canary (the record of master keys), by path. `series` is the `CheckpointManifest.series`, which only
    traces need.
    """

    sequence: int = 0
    digests: dict[str, str] = {}
    taken_ms: dict[str, int] = {}
    generations: dict[str, int] = {}
    complete_until_ms: int = 0
    series: str = ""


class Outdated(msgspec.Struct, frozen=True):
    """A checkpoint that was left at a former home. A recovery accepts it until a pointer replaces it.

    `generations` and `series` are those of the last `Published` at that home.
    """

    home: Home
    generations: dict[str, int]
    series: str = ""


class CheckpointRecord(msgspec.Struct, frozen=True):
    """The cluster's replicated record of where its checkpoint is, what it contains, and when it was verified.

    The record is stored in the register `RECORD`. `site` and `epoch` identify the site, as in a `CheckpointManifest`.
    """

    site: str = ""
    epoch: int = 0
    home: Home | None = None
    published: Published = Published()
    pointers: tuple[str, ...] = ()
    """The ids of the other origins that hold a pointer to the checkpoint's origin."""
    retired_keys: tuple[str, ...] = ()
    """The ids of the master keys that a rotation has replaced everywhere, except perhaps in the checkpoint."""
    verified_ms: int = 0
    problems: tuple[str, ...] = ()
    """The problems that the last dry run of a recovery found."""
    inherited: bytes = b""
    """The sealed manifest from which this site was recovered. It is cleared once the site publishes its own."""
    is_restoring: bool = False
    lacks_extents: bool = False
    """Whether some data objects of volumes may not yet have been restored from the checkpoint."""
    outdated: tuple[Outdated, ...] = ()
    default_origin: Origin | None = None
    """The default origin, while that is `home`. It is kept for the time when the configuration names another."""

    def saved_generations(self, path: str) -> tuple[int, ...]:
        """Return a register's generation in the current checkpoint and in each outdated one, or 0 where it has none."""
        return self.published.generations.get(path, 0), *(each.generations.get(path, 0) for each in self.outdated)


def generations_in(registers: Iterable[SavedRegister], epoch: int) -> dict[str, int]:
    """Return the generations of the buckets and of the canary among these saved registers, by path.

    Registers that were saved in another epoch are left out, because their generations are those of another site.
    """
    return {
        saved.path: int(saved.revision.split()[1])
        for saved in registers
        if saved.path.startswith((BUCKETS_START, CANARY)) and saved.revision.startswith(f"{epoch} ")
    }


async def read_record(node: ObjectNode) -> CheckpointRecord:
    """Return the cluster's record of its checkpoint, or an empty record if none was ever written.

    Raises:
        NoQuorum: Too few replicas responded.
    """
    return await _decoded(node, await node.head(RECORD))


async def change_record(node: ObjectNode, edit: Callable[[CheckpointRecord], CheckpointRecord]) -> CheckpointRecord:
    """Apply `edit` atomically to the cluster's record of its checkpoint, and return the new record.

    `edit` is called again after a conflict. Errors of reads and writes propagate.

    Raises:
        Overloaded: Every attempt conflicted with another change.
    """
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
    """Return whether a checkpoint may contain tables that refer to objects in this bucket.

    The answer usually comes from memory. Otherwise the read may raise `NoQuorum`.
    """
    return await live_head(node, WAREHOUSES_START + bucket) is not None


async def add_warehouse(node: ObjectNode, bucket: str) -> None:
    """Record that a checkpoint may contain tables that refer to objects in this bucket.

    `is_warehouse` is true from then on. Errors of the write propagate.
    """
    if not await is_warehouse(node, bucket):
        await node.put(WAREHOUSES_START + bucket, b"", condition=Condition("absent"), write_id=None, content_type="")


async def _decoded(node: ObjectNode, head: Head | None) -> CheckpointRecord:
    return (
        CheckpointRecord()
        if head is None
        else msgspec.msgpack.decode(await whole_body(node, RECORD, head), type=CheckpointRecord)
    )
