"""Drives `BucketGuard` through spec/bucket/models/BucketWalk.tla."""

from typing import Final

from impl.node.interface import Listing
from impl.protocol.operations import NO_CONDITION
from impl.services.buckets.guard import BucketGuard, is_marked
from impl.services.buckets.service import write_bucket
from impl.services.recovery.guards import NoCheckpoint
from impl.services.rules.bucket import Bucket, of_head, path_of
from tracegen.amberio.cluster.sim.simulation import Simulation
from tracegen.amberio.targets.behaviours.adapter import (
    Action,
    Adapter,
    Process,
    put,
)

NAME: Final = "bucket"
REGISTER: Final = path_of(NAME)
PATHS: Final = {key: f"{NAME}/{key}" for key in (1, 2)}
WRITER_STEPS: Final = {
    **{f"put {path}": "begun" for path in PATHS.values()},
    **{f"delete {path}": "gone" for path in PATHS.values()},
    f"read {REGISTER}": "written",
    f"put {REGISTER}": "marked",
    "done": "acknowledged",
    "NoSuchBucket": "refused",
    "OutcomeUnknown": "unknown",
}


class BucketAdapter(Adapter):
    """The adapter that replays BucketWalk.tla, in which writes of objects race with the deletion of their bucket.

    Each writer and each deleter of the spec is a `Process`.
    """

    def __init__(self, sim: Simulation) -> None:
        super().__init__(sim)
        self._guard = BucketGuard(self.node, NoCheckpoint().release_name)
        self._writers: dict[int, Process] = {}
        self._deleters: dict[int, Process] = {}
        self._etags: set[str] = set()
        self._create(1)

    def take_action(self, action: Action) -> None:
        match action:
            case ("Create",):
                self._create(int(self._bucket.creation_id) + 1)
            case "Remove", key:
                self.sim.run(self.node.delete(PATHS[key], condition=NO_CONDITION, write_id=None))
            case "Begin", writer, key:
                self._writers[writer] = Process(self.sim, self._write(self._bucket, PATHS[key]))
            case "Write" | "Revalidate" | "Unmark" | "TakeBack", writer:
                self._writers[writer].step(self._writers[writer].status)  # which `state` has compared
            case "Request", deleter:
                call = self._guard.delete(NAME, self.random.token(), self._bucket.creation_id)
                self._deleters[deleter] = Process(self.sim, call)
            case name, deleter, *arguments:
                self._continue_deletion(self._deleters[deleter], (name, *arguments))

    def state(self) -> dict[str, object]:
        head, objects = self.heads[REGISTER], map(self.heads.get, PATHS.values())
        if not head.deleted:
            self._bucket = of_head(NAME, head)
            self._etags.add(self._bucket.etag)
        creation = int(self._bucket.creation_id)
        return {
            "bucket": {
                "live": not head.deleted,
                "marked": is_marked(head),
                "etag": len(self._etags),
                "creation": creation,
            },
            "object": tuple((not each.deleted, each.generation) if each else (False, 0) for each in objects),
            "writer": tuple(WRITER_STEPS.get(each.status, each.status) for each in self._writers.values()),
            "deleting": {number for number, deleter in self._deleters.items() if not deleter.task.done()},
        }

    def _continue_deletion(self, deleter: Process, action: Action) -> None:
        match action:
            case ("ReadEarly",):
                deleter.run_to(f"put {REGISTER}")
            case ("Miss",):
                deleter.run_to("NoSuchBucket")
            case ("Mark",):
                deleter.run_to("list")
            case "List", key, is_last:
                found = [(path, head) for path, head in self.heads.items() if path == PATHS[key] and not head.deleted]
                if found or is_last:
                    deleter.step(f"list {NAME}/", Listing(found, None))
            case ("Keep",):
                deleter.step(f"put {REGISTER}")
                deleter.require("BucketNotEmpty")
            case ("Delete",):
                deleter.step(f"delete {REGISTER}")
                deleter.require("done", f"read {REGISTER}")

    def _create(self, creation: int) -> None:
        self._bucket = Bucket(NAME, 0, "", "", creation_id=str(creation))
        self.sim.run(write_bucket(self.node, self._bucket, self.random.token()))

    async def _write(self, bucket: Bucket, path: str) -> None:
        await self._guard.revalidate(bucket, path, await put(self.node, path), self.random.token())
