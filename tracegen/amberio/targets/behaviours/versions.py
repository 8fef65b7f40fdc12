"""Drives the index of versions, its readers and `Flusher` through spec/versions/models/VersionsWalk.tla."""

from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from impl.base.errors import NoQuorum
from impl.base.model import NULL_VERSION, Head, Pending, VersionIndex, attribute, head_of, version_id_of, version_path
from impl.node.interface import Listing
from impl.node.store import Confirm
from impl.node.versions.flusher import Flusher
from impl.node.versions.reading import load_for, register_of, version_of, versions_of
from impl.protocol.change import Result, apply, lacks_version
from impl.protocol.events import Operation
from impl.protocol.operations import Amend, Change, Delete, Put, Write
from impl.protocol.versions import Load, stamp_in
from tracegen.amberio.cluster.sim.simulation import Simulation
from tracegen.amberio.targets.behaviours.adapter import Action, Adapter, SteppedNode, require_equal

PATH = "bucket/key"


class VersionsAdapter(Adapter):
    """The adapter that replays VersionsWalk.tla on the code that moves old versions to registers of their own.

    A version's body holds its position, which is the generation that created it. Its only attribute holds its stamp,
    the generation that last changed it. Each flush is stopped after one write.
    """

    def __init__(self, sim: Simulation) -> None:
        super().__init__(sim)
        self.heads[PATH] = head_of(0, (), ())
        self.node = _ListingNode(self)
        self._flusher = Flusher(self.node, self._propose)
        self._flushes: dict[int, tuple[Head, Pending]] = {}
        self._load: Load | None = None

    def take_action(self, action: Action) -> None:
        with suppress(NoQuorum):
            self.sim.run(self._take(action, self.heads[PATH]))

    def state(self) -> dict[str, object]:
        index = (head := self.heads[PATH]).index or VersionIndex(0, 0, 0, 0, ())
        stamps = {version_id_of(path): stamp_in(each) for path, each in self.heads.items() if path != PATH}
        return {
            "versions": self.sim.run(self._read_all(head)),
            "held": set(head.version_ids),
            "bodies": {version.id for version in head.versions if version.body},
            "index": (index.boundary, index.released, {(each.id, each.stamp) for each in index.pending}),
            "registers": {each for each in stamps.items() if each[1]},
        }

    async def _take(self, action: Action, head: Head) -> None:
        match action:
            case ("BeginIndex",):
                await self._flusher._release(PATH, ())
            case "Write", operation, version:
                change = _change(operation, version, head)
                await self._propose(PATH, replace(change, load=await load_for(self.node, PATH, change)), None)
            case "Load", version:
                self._load = await load_for(self.node, PATH, _change("delete", version, head))
            case "LateDelete", version:
                await self._propose(PATH, replace(_change("delete", version, head), load=self._load), None)
            case "Flush", version, stamp:
                await self._flusher._flush_entry(PATH, head, Pending(version, stamp))
            case "Release", version, stamp:
                await self._flusher._release(PATH, [Pending(version, stamp)])
            case "BeginFlush", flusher, version, stamp:
                self._flushes[flusher] = head, Pending(version, stamp)
            case "LateFlush", flusher:
                await self._flusher._flush_entry(PATH, *self._flushes[flusher])
            case "Sweep", version:
                await self._flusher.sweep(name := version_path(PATH, version), self.heads[name])
            case "Collect", version:
                name = version_path(PATH, version)
                self.heads[name] = head_of(self.heads[name].generation, (), ())

    async def _propose(self, path: str, change: Change, confirm: Confirm | None) -> Result:
        if (found := self.heads.get(path)) and found.is_vacant and confirm:
            await confirm()
        if isinstance(change, Write) and lacks_version(change, found):
            raise NoQuorum("it stops before its write")
        if (result := apply(change, found)).head:
            self.heads[path] = result.head
        if result.outcome == "applied":
            raise NoQuorum("it stops after its write")
        return result

    async def _read_all(self, head: Head) -> set[tuple[int, int, int]]:
        rows = []
        async for listed in versions_of(self.node, PATH, head):
            version = await version_of(self.node, PATH, listed.id) or head
            require_equal("a listed version", listed, version.current)
            body = (await register_of(self.node, PATH, version) if version.is_indexed else version).body
            rows.append((listed.id, int(body or 0), int(attribute(version.attributes, "stamp"))))
        require_equal("the order of the list", rows, sorted(set(rows), key=lambda row: -row[1]))
        return set(rows)


class _ListingNode(SteppedNode):
    async def list(self, prefix: str, limit: int, after: str | None, *options: Any, **named: Any) -> Listing:
        rest = sorted(each for each in self.heads.items() if each[0].startswith(prefix) and each[0] > (after or ""))
        return Listing([each for each in rest if not each[1].deleted], None)


def _change(operation: Operation, version: int, head: Head) -> Write:
    stamp = str(head.generation + 1)
    attributes = (("stamp", stamp),)
    if operation == "put":
        return Put(stamp, attributes=attributes, etag=stamp, body=stamp.encode(), versioned=version != NULL_VERSION)
    if operation == "amend":
        return Amend(stamp, version=version, attributes=attributes)
    return Delete(stamp, version=version)
