"""Records what a workload has requested of a store and which responses it got, to check the states after a crash."""

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from hashlib import sha256
from pathlib import Path

from impl.base.model import UNPROMISED, Register
from impl.storage.uses import Part
from tracegen.systems.amberio.sim.recorder import FAIL_SYNC, MARK


@dataclass
class Acknowledged:
    """What has been acknowledged so far, and must survive a crash.

    `steps` has the number of acknowledged steps for each path, as an index into the register's `asked` states, and
    `writes` the same for each object in the origin. `rounds` and `incarnation` are the highest numbers given out.
    """

    steps: dict[str, int] = field(default_factory=dict)
    writes: dict[str, int] = field(default_factory=dict)
    parts: set[Part] = field(default_factory=set)
    rounds: int = 0
    incarnation: int = 0
    is_configured: bool = False


class Witness:
    """Records the responses of one workload, and marks each one on the disk at `mountpoint`."""

    def __init__(self, mountpoint: Path) -> None:
        self._mountpoint = mountpoint
        self.asked: dict[str, list[Register]] = {}
        """Every state that each register was ever meant to have, in order."""
        self.parts: dict[Part, bytes] = {}
        self.archived: dict[str, list[bytes | None]] = {}
        """Every body that each object in the origin was ever meant to have, in order; None for a deletion."""
        self.old_rows: list[tuple[object, ...]] = []
        """The rows of the old-format database that the workload began with, if any."""
        self._responses: list[Callable[[Acknowledged], object]] = []
        self._is_begun = False

    def asks(self, path: str, register: Register) -> int:
        """A step that leads to this register was decided. Returns its number, for `acknowledge_step`."""
        states = self.asked.setdefault(path, [UNPROMISED])
        states.append(register)
        return len(states) - 1

    def asks_part(self, slot: int, content: bytes) -> Part:
        """This part will be stored."""
        part = slot, sha256(content).hexdigest()
        self.parts[part] = content
        return part

    def asks_origin(self, key: str, body: bytes | None) -> Callable[[], None]:
        """This object will be written, or deleted. Returns what to call once that was acknowledged."""
        bodies = self.archived.setdefault(key, [None])
        bodies.append(body)
        write = len(bodies) - 1
        return lambda: self.record_response(lambda acknowledged: acknowledged.writes.update({key: write}))

    def begin(self) -> None:
        """Everything on the disk by now counts as durable: it was there before the workload."""
        self._is_begun = True
        self._mark()

    def record_response(self, acknowledge: Callable[[Acknowledged], object]) -> None:
        """A response was given; `acknowledge` adds what is required because of it."""
        self._responses.append(acknowledge)
        if self._is_begun:
            self._mark()

    def fail_sync(self, after: int) -> None:
        """Let one sync of the disk fail, after this many that succeed."""
        os.setxattr(self._mountpoint, FAIL_SYNC, str(after).encode())

    def reads(self, path: str, register: Register) -> None:
        """This was read after a failure, which acknowledges it: the last state, or one requested without a response."""
        if register != self.last_asked(path):
            self.asks(path, register)
        self.acknowledge_step(path, len(self._states(path)) - 1)

    def _mark(self) -> None:
        os.setxattr(self._mountpoint, MARK, str(len(self._responses)).encode())

    def acknowledge_step(self, path: str, step: int) -> None:
        """This step, and all before it, are durable."""
        self.record_response(
            lambda acknowledged: acknowledged.steps.update({path: max(step, acknowledged.steps.get(path, 0))})
        )

    def acknowledged(self, responses: int) -> Acknowledged:
        """What must be durable after this many responses."""
        acknowledged = Acknowledged()
        for response in self._responses[:responses]:
            response(acknowledged)
        return acknowledged

    def last_asked(self, path: str) -> Register:
        return self._states(path)[-1]

    def is_kept(self, path: str, register: Register, acknowledged: Acknowledged) -> bool:
        """May the register have this state after a crash? It must be the last acknowledged one, or a later one."""
        return register in self._states(path)[acknowledged.steps.get(path, 0) :]

    def _states(self, path: str) -> Sequence[Register]:
        return self.asked.get(path, [UNPROMISED])
