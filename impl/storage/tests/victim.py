"""A process for kill tests: a store under load that prints each write that it acknowledges.

    python -m impl.storage.tests.victim DIRECTORY [COMMITS]

The process starts as a node does (impl/node/startup/opening.py), including the trace, and then keeps writing to a few
paths. If COMMITS is given, it exits after that many commits, when the last one is on disk but not yet acknowledged.
"""

import asyncio
import itertools
import os
import sys
import time
from functools import partial
from pathlib import Path

from impl.base.errors import AmberioError
from impl.base.model import NO_BALLOT, Ballot
from impl.protocol import events
from impl.protocol.acceptor import on_accept
from impl.protocol.messages import Accept
from impl.storage.disks import DataDisk
from impl.storage.registers import Registers
from impl.storage.sqlite.engine import Sqlite
from impl.storage.steps import Committed, PendingStep
from impl.storage.store import Store
from impl.storage.tests.rig import head, only_disk, store_on
from impl.tracing.tracer import FileTrace, complete

NODE = "n1"
PATHS = tuple(f"p{number}" for number in range(20))
DATABASE = "registers.db"
FLUSH_EVERY = 7


async def serve(directory: Path, commits: int) -> None:
    store = store_on(Sqlite(directory / DATABASE), 10_000)
    die_after(store.registers, commits)
    complete(directory, NODE, store.records.incarnation - 1, only_disk(store).engine.events())
    store.records.begin()
    tracer = FileTrace(
        directory, NODE, store.records.incarnation, lambda: time.time_ns() // 1_000_000, store.disks.prune_events
    )
    tracer.start("c1", (NODE,), 1)
    store.start(asyncio.get_running_loop(), tracer)
    first = await store.records.reserve_rounds(1000)
    print("rounds", first, flush=True)
    for path in PATHS:
        write_next(store, tracer, path, (await store.registers.read(path)).generation)
    await asyncio.Event().wait()


def write_next(store: Store, tracer: FileTrace, path: str, generation: int) -> None:
    """Write the next generation, as soon as the one before it is acknowledged."""
    generation += 1
    body = bytes(generation % 3000)
    request = Accept(path, Ballot(generation, NODE), head(generation, body), NO_BALLOT)

    def acknowledge(committed: Committed | AmberioError) -> None:
        assert isinstance(committed, Committed) and committed.taken
        # most events wait for a flush, as they may while nothing that they enable goes out: a kill finds many of them
        if generation % FLUSH_EVERY == 0:
            tracer.emit(events.Report(path=path, read="r", was_promised=None, was_accepted=None, was_generation=0))
            tracer.flush()
            print(path, generation, flush=True)
        write_next(store, tracer, path, generation)

    store.registers.apply_then(path, 1, partial(on_accept, request=request), acknowledge)


def die_after(registers: Registers, commits: int) -> None:
    """Make the process exit when commit number `commits` is durable but not yet published."""
    publish, made = registers._publish, itertools.count(1)

    def publish_or_die(disk: DataDisk, group: list[PendingStep], commit_s: float) -> None:
        if next(made) == commits:
            os._exit(9)
        publish(disk, group, commit_s)

    vars(registers)["_publish"] = publish_or_die


if __name__ == "__main__":
    asyncio.run(serve(Path(sys.argv[1]), int(sys.argv[2]) if len(sys.argv) > 2 else -1))
