"""The metadata store of a node, composed of parts that each work on any number of disks.

| part | responsibility | used by |
|---|---|---|
| `disks` | which disk holds a slot, and which slots are available | all other parts; health checks |
| `registers` | reads and acceptor steps of single paths | replica, coordinator |
| `queries` | scans and pages over many paths | lists, healing, write-back, garbage collection, scrubbing |
| `records` | disk generation, incarnation, ballot rounds, counters | start-up, rejoining |
| `watermarks` | what reveals a rolled-back disk | the links between nodes |

`tests/test_conformance.py` states what they must do on every engine. Unless stated otherwise, a method raises
DiskFailed if a disk that it needs is out of service, and one that writes also DiskFull, Overloaded and InternalError.
"""

import asyncio
from collections.abc import Sequence

from impl.protocol.disks import DiskTable
from impl.storage.disks import DataDisk, DiskSet, StoreOptions
from impl.storage.queries import Queries
from impl.storage.records import NodeRecords
from impl.storage.registers import Registers
from impl.storage.watermarks import StoredWatermarks
from impl.tracing.tracer import Tracer


class Store:
    """A node's metadata store, consisting of `disks`, `registers`, `queries`, `records` and `watermarks`.

    Use the store only on the event loop's thread, and in this order:

    1. Call `records.initialise` if a disk is empty.
    2. Complete the previous incarnation's trace from `records.events_left`.
    3. Call `records.begin`, and then `start`.
    4. Serve requests.
    5. Call `close` or `abandon`.
    """

    def __init__(self, disks: Sequence[DataDisk], options: StoreOptions, table: DiskTable | None = None) -> None:
        """Build a store on open disks, given in the order of `table`, or of the configuration if there is no table.

        Raises:
            ConfigError: The disks' labels do not match the configuration.
            DiskFull: There is no space for a label.
        """
        self.options = options
        self.disks = DiskSet(disks, options, table)
        self.records = NodeRecords(self.disks)
        self.watermarks = StoredWatermarks(self.disks)
        self.registers = Registers(self.disks, self.watermarks, options)
        self.queries = Queries(self.disks, self.registers, options)

    def start(self, loop: asyncio.AbstractEventLoop, tracer: Tracer) -> None:
        """Start all disks, so that registers can be read and changed. Call `records.begin` first."""
        self.registers.start(loop, tracer)
        for disk in self.disks.all:
            self._start(disk)

    def attach(self, disk: DataDisk) -> None:
        """Add a disk to the running store.

        A disk with a new number has no slots yet. If the number is in use, the old disk must be closed, and the new,
        empty disk takes over its slots.
        """
        disks, slots = self.disks, [each.number for each in self.disks.by_slot]
        if (closed := disks.by_number.get(disk.number)) is not None:
            disk.last_event = closed.last_event
            self.registers.forget(closed)
        disks.assign({**disks.by_number, disk.number: disk}.values(), slots)
        self._start(disk)

    def detach(self, disk: DataDisk) -> None:
        """Remove a disk that has no slots from the store. Close it later, as calls in progress may still use it."""
        disks = self.disks
        disks.assign([each for each in disks.all if each is not disk], [each.number for each in disks.by_slot])

    async def close(self) -> None:
        """Finish the queued reads and commits of all disks, and then close their engines."""
        await self.disks.gather(self.close_disk(disk) for disk in self.disks.all)

    def abandon(self) -> None:
        """Close the engines without writing anything, as if the process had been killed."""
        for disk in self.disks.all:
            disk.abandon()

    async def close_disk(self, disk: DataDisk) -> None:
        """Finish the queued reads and commits of one disk, and then close its engine."""
        await self.registers.drain(disk)
        await disk.close()

    def _start(self, disk: DataDisk) -> None:
        self.disks.start(disk, self.registers.rewrite, self.registers.after_repair)
        self.registers.attach(disk)
