"""Drives `Rotation` and `ClusterKeys` through spec/keyrotation/models/KeyRotationWalk.tla."""

from functools import cache
from typing import Final

from impl.base.model import ENVELOPE, Head, attribute
from impl.config.storage import DEFAULT_KEY, KeySettings
from impl.keys.cluster_keys import CANARY, ClusterKeys
from impl.keys.master import MasterKeys
from impl.node.interface import Listing
from impl.services.encryption.rotation import Rotation
from impl.services.outbox import Outboxes
from impl.services.recovery.guards import NoCheckpoint
from tracegen.amberio.cluster.sim.simulation import Simulation
from tracegen.amberio.targets.behaviours.adapter import (
    Action,
    Adapter,
    Process,
    put,
)

GRACE_S: Final = 60
CONTEXT: Final = "data key"
LIST_OBJECTS: Final = "list "
WORKER_STEPS: Final = {"done": "idle", LIST_OBJECTS: "reading", "amend": "resealing", f"put {CANARY}": "finishing"}


class KeyRotationAdapter(Adapter):
    """The adapter that replays KeyRotationWalk.tla on the code that rotates master keys.

    The spec's number for a write serves as both the object's body and its data key. An object's encryption envelope
    consists only of the sealed data key.
    """

    def __init__(self, sim: Simulation, keys: set[str], paths: set[int]) -> None:
        super().__init__(sim)
        self._keys, self._paths = sorted(keys), sorted(map(str, paths))
        self._names = dict(zip(_configured(*self._keys).by_id, self._keys, strict=True))
        self._sealed: dict[int, str] = {}
        self._rotation = self._node_with(*self._keys)
        self._worker = Process(sim, self._rotation.run_pass()).run_to("done")

    def take_action(self, action: Action) -> None:
        match action:
            case "Record", key:
                self.sim.run(self._node_with(key, *self._keys).keys.sealing_key(DEFAULT_KEY))
            case "Seal", key, write:
                self._sealed[write] = self.sim.run(self._node_with(key, *self._keys).keys.seal(b"%d" % write, CONTEXT))
            case "Refuse", key:
                outdated = self._node_with(key, *self._keys)
                Process(self.sim, outdated.keys.seal(b"", CONTEXT)).run_to("KeyUnavailable")
                Process(self.sim, outdated.begin()).run_to("KeyUnavailable")
            case "End", write, path, True:
                self.sim.run(put(self.node, str(path), b"%d" % write, ((ENVELOPE, self._sealed[write]),)))
            case "Begin", key, older:
                self.sim.run(self._node_with(key, *sorted(older)).begin())
            case ("AwaitGrace",):
                node = self._rotation if self._worker.is_at("done") else self._node_with(*self._keys)
                self._successor = node, Process(self.sim, node.run_pass()).run_to("sleep", LIST_OBJECTS)
            case ("Start" | "StartLate",):
                self._rotation, self._worker = self._successor
                self._worker.step(f"sleep {GRACE_S}")
            case "Read", path, key:
                self._rotation.take_over(_configured(key, *self._keys))
                self._read(str(path))
            case "Reseal" | "ResealLate", path:
                self._worker.step(f"amend {path}")
            case ("Finish",):
                self._worker.run_to("done")
        self._worker.run_to(*WORKER_STEPS)

    def state(self) -> dict[str, object]:
        canary = self.sim.run(self._rotation.keys.canary())
        return {
            "canary": {key: canary[id_].state if id_ in canary else "unused" for id_, key in self._names.items()},
            "stored": tuple(self._stored(self.heads.get(path)) for path in self._paths),
            "worker": next(step for status, step in WORKER_STEPS.items() if self._worker.is_at(status)),
        }

    def _read(self, path: str) -> None:
        if self._worker.is_at("amend"):
            self._worker.step(f"amend {path}")  # it conflicts
        else:
            found = [(path, self.heads[path])] if path in self.heads else []
            self._worker.step(LIST_OBJECTS, Listing(found, None if path == self._paths[-1] else path))

    def _stored(self, head: Head | None) -> object:
        if head is None:
            return {"body": 0, "dataKey": 0, "key": "none"}
        keys, sealed = _configured(*self._keys), attribute(head.attributes, ENVELOPE)
        key = self._names[keys.key_of(sealed).key_id]
        return {"body": int(head.body or b""), "dataKey": int(keys.open(sealed, CONTEXT)), "key": key}

    def _node_with(self, *keys: str) -> Rotation:
        return Rotation(
            self.node,
            ClusterKeys(self.node, _configured(*keys)),
            self.clock,
            GRACE_S,
            Outboxes(self.node),
            NoCheckpoint().release_keys,
        )


@cache
def _configured(*keys: str) -> MasterKeys:
    return MasterKeys([KeySettings(secret=key) for key in keys])
