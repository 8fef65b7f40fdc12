"""Drives `Watermarks` and the stores' watermarks through spec/register/models/CopiesWalk.tla."""

import asyncio
from typing import Final

from impl.cluster.watermarks import Watermarks
from impl.node.startup.bootstrap import begin_disk_generation
from impl.storage.disks import DataDisk, StoreOptions
from impl.storage.keyvalue.engine import KeyValueEngine
from impl.storage.memory import Dictionary
from impl.storage.store import Store
from impl.storage.watermarks import WATERMARKS_PER_DISK
from impl.tracing.tracer import NoTrace
from tracegen.amberio.cluster.sim.simulation import Simulation
from tracegen.amberio.targets.behaviours.adapter import REPLICAS, Action, Adapter, empty_database, topology_of

RESTORED: Final = "n1"
PER_DISK_IN_SPEC: Final = 10


class CopiesAdapter(Adapter):
    """The adapter that replays CopiesWalk.tla, in which watermarks reveal a disk restored from an old backup.

    Each node has one database in memory. The adapter carries the messages between the nodes, and empties a disk that is
    found to be rolled back.
    """

    def __init__(self, sim: Simulation) -> None:
        super().__init__(sim)
        self._databases: dict[str, Dictionary] = {}
        self._stores: dict[str, Store] = {}
        self._watermarks: dict[str, Watermarks] = {}
        self._rolled_back: set[int] = set()
        self._backup = empty_database()
        for node in reversed(REPLICAS.nodes):
            sim.run(self._start(node, empty_database()))

    def take_action(self, action: Action) -> None:
        self.sim.run(self._take(action))

    def state(self) -> dict[str, object]:
        known = (self._watermarks[node].all().get(f"{RESTORED}/1", 0) for node in REPLICAS.nodes)
        return {
            "state": tuple(
                each // WATERMARKS_PER_DISK * PER_DISK_IN_SPEC + each % WATERMARKS_PER_DISK for each in known
            )
        }

    async def _take(self, action: Action) -> None:
        match action:
            case ("Copy",):
                self._backup = _copy_of(self._databases[RESTORED])
            case ("Rise",):
                store = self._stores[RESTORED]
                await store.watermarks.raise_now(store.disks.all[0])
            case "See", number:
                self._watermarks[f"n{number}"].learn(self._watermarks[RESTORED].own())
                await self._watermarks[f"n{number}"].keep()
            case "Start", number:
                await self._start(f"n{number}", self._databases[f"n{number}"])
            case ("PutBack",):
                await self._start(RESTORED, _copy_of(self._backup))
            case "Compare", number:
                await self._compare(f"n{number}")

    async def _compare(self, node: str) -> None:
        self._rolled_back.clear()
        for other in (each for each in REPLICAS.nodes if each != node):
            self._watermarks[node].merge(other, self._watermarks[other].of(node))
        if self._rolled_back:
            await self._start(node, empty_database())

    async def _start(self, node: str, database: Dictionary) -> None:
        options = StoreOptions(node, cache_bytes=1024, total_slots=1)
        store = Store([DataDisk(KeyValueEngine(database), options)], options)
        if not store.records.is_initialised:
            records = [other.records for name, other in self._stores.items() if name != node]
            begin_disk_generation(store, topology_of(node), [each.disk_generations.get(node, 0) for each in records])
            for each in records:
                await each.learn(node, store.records.disk_generation)
        store.start(asyncio.get_running_loop(), NoTrace())
        others = [each for each in REPLICAS.nodes if each != node]
        self._databases[node], self._stores[node] = database, store
        self._watermarks[node] = Watermarks(node, others, store.watermarks, bool, self._rolled_back.update)


def _copy_of(database: Dictionary) -> Dictionary:
    copy = empty_database()
    copy.apply({key: database.get(key) for key in database.all_keys()})
    return copy
