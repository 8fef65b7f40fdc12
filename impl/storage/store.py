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

from impl.storage.disks import DataDisk, DiskSet, StoreOptions
from impl.storage.queries import Queries
from impl.storage.records import NodeRecords
from impl.storage.registers import Registers
from impl.storage.watermarks import StoredWatermarks
from impl.trace import Tracer


class Store:
    """Owns the parts. Use them on the event loop's thread.

    The order of calls: `records.initialise` if a disk is empty; `records.events_left`, to complete the last trace;
    `records.begin`; `start`; everything else; `close` or `abandon`.
    """

    def __init__(self, disks: Sequence[DataDisk], options: StoreOptions) -> None:
        """`disks` are in the order of the configuration. Raises ConfigError if they are not the node's; DiskFull."""
        self.disks = DiskSet(disks, options)
        self.records = NodeRecords(self.disks)
        self.watermarks = StoredWatermarks(self.disks)
        self.registers = Registers(self.disks, self.watermarks, options)
        self.queries = Queries(self.disks, self.registers, options)

    def start(self, loop: asyncio.AbstractEventLoop, tracer: Tracer) -> None:
        """Start serving."""
        self.disks.start(loop, self.registers.rewrite, self.registers.after_repair)
        self.registers.start(loop, tracer)

    async def close(self) -> None:
        """Finish what is queued, then close the engines."""
        await self.disks.gather(self._close(disk) for disk in self.disks.all)

    def abandon(self) -> None:
        """Close the engines without writing anything, as a kill would."""
        for disk in self.disks.all:
            disk.abandon()

    async def _close(self, disk: DataDisk) -> None:
        await self.registers.drain(disk)
        await disk.close()
