"""Drives `apply` and `quorum_time` through spec/retention/models/RetentionWalk.tla."""

from collections.abc import Mapping
from typing import Any

from impl.base.model import Attributes, Head
from impl.protocol.change import apply
from impl.protocol.operations import Amend, Condition, Delete, Mark, Put, Write
from impl.protocol.retention import Clearance, ObjectLock, lock_of, quorum_time, with_lock
from tracegen.amberio.cluster.sim.simulation import Simulation
from tracegen.amberio.targets.behaviours.adapter import Action, Adapter


class RetentionAdapter(Adapter):
    """The adapter that replays RetentionWalk.tla on the code that enforces Object Lock for one version.

    The version is the object's null version. To remove it, the behaviours alternate between deleting it and replacing
    it with a delete marker.
    """

    def __init__(self, sim: Simulation, lock: Mapping[str, Any]) -> None:
        super().__init__(sim)
        self._clocks_ms = [0, 0, 0]
        self._selected = 0
        self._head = _changed(Put(self.random.token(), attributes=_attributes(lock), etag="e", body=b""), None)

    def take_action(self, action: Action) -> None:
        match action:
            case "Hear", node, time_ms:
                self._clocks_ms[node - 1] = time_ms
            case "Amend" | "AmendInVain", who, lock:
                self._write(Amend, who, attributes=_attributes(lock))
            case "Remove" | "RemoveInVain", who:
                self._write(Delete if self.sim.seed % 2 else Mark, who)
            case ("Select",):
                self._selected = self._head.generation
            case ("Expire" | "ExpireInVain",):
                self._write(Delete, "rule", condition=Condition("generation_is", generation=self._selected))

    def state(self) -> dict[str, object]:
        lock = lock_of(self._head.attributes)
        shown = {"mode": lock.mode or "none", "until": lock.until_ms, "hold": lock.hold == "ON"}
        return {"exists": not self._head.deleted, "lock": shown, "time": self._time_ms()}

    def _time_ms(self) -> int:
        return quorum_time(self._clocks_ms[0], self._clocks_ms[1:], len(self._clocks_ms)).earliest_ms

    def _write(self, kind: type[Write], who: str, **fields: Any) -> None:
        clearance = Clearance(self._time_ms(), bypass=who == "bypass")
        self._head = _changed(kind(self.random.token(), clearance=clearance, **fields), self._head)


def _changed(change: Write, found: Head | None) -> Head:
    head = apply(change, found).head
    assert head is not None, "the path was written"
    return head


def _attributes(lock: Mapping[str, Any]) -> Attributes:
    mode = None if lock["mode"] == "none" else lock["mode"]
    return with_lock((), ObjectLock(mode, lock["until"], "ON" if lock["hold"] else "OFF"))
