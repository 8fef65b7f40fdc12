"""Records what a workload has requested of a store and which responses it got, to check the states after a crash."""

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from hashlib import sha256
from pathlib import Path

from impl.base.model import UNPROMISED, Register
from impl.storage.uses import Part
from tracegen.amberio.cluster.sim.recorder import FAIL_SYNC, MARK


@dataclass
class Acknowledged:
    """The changes that a store has acknowledged up to some moment, which must survive a crash.

    Attributes:
        steps: For each path, the index of its last acknowledged state in `Witness.asked`.
        writes: For each key at the origin, the index of its last acknowledged body in `Witness.archived`.
        parts: The parts that must exist, as pairs of a slot and a digest.
        rounds: The highest ballot round that was issued.
        incarnation: The highest incarnation number that was issued.
        is_configured: Whether the cluster's configuration was saved.
    """

    steps: dict[str, int] = field(default_factory=dict)
    writes: dict[str, int] = field(default_factory=dict)
    parts: set[Part] = field(default_factory=set)
    rounds: int = 0
    incarnation: int = 0
    is_configured: bool = False


class Witness:
    """The record of a workload's requests and responses, from which follows what must survive each crash.

    Each response is also marked on the recording disk at `mountpoint`, which orders it among the disk's operations.
    """

    def __init__(self, mountpoint: Path) -> None:
        self._mountpoint = mountpoint
        self.asked: dict[str, list[Register]] = {}
        """All states that were requested for each register, by path and in order. The first is the unwritten state."""
        self.parts: dict[Part, bytes] = {}
        self.archived: dict[str, list[bytes | None]] = {}
        """All bodies that were requested for each key at the origin, in order. None means that there is no object."""
        self.old_rows: list[tuple[object, ...]] = []
        """The rows of the old-format database that the workload began with, if any."""
        self._responses: list[Callable[[Acknowledged], object]] = []
        self._is_begun = False

    def asks(self, path: str, register: Register) -> int:
        """Record that a register is about to get a new state, and return the step's number for `acknowledge_step`."""
        states = self.asked.setdefault(path, [UNPROMISED])
        states.append(register)
        return len(states) - 1

    def asks_part(self, slot: int, content: bytes) -> Part:
        """Record that a part is about to be stored, and return its slot and its SHA-256 digest."""
        part = slot, sha256(content).hexdigest()
        self.parts[part] = content
        return part

    def asks_origin(self, key: str, body: bytes | None) -> Callable[[], None]:
        """Record that an object at the origin is about to be written, or deleted if `body` is None.

        Returns:
            A function to call once the origin has acknowledged the request.
        """
        bodies = self.archived.setdefault(key, [None])
        bodies.append(body)
        write = len(bodies) - 1
        return lambda: self.record_response(lambda acknowledged: acknowledged.writes.update({key: write}))

    def begin(self) -> None:
        """Mark the start of the workload. Everything that is already on the disk counts as durable."""
        self._is_begun = True
        self._mark()

    def record_response(self, acknowledge: Callable[[Acknowledged], object]) -> None:
        """Record that the store has responded to a request.

        Args:
            acknowledge: A function that adds to its argument whatever must be durable because of this response.
        """
        self._responses.append(acknowledge)
        if self._is_begun:
            self._mark()

    def fail_sync(self, after: int) -> None:
        """Make one sync of the disk fail, once `after` more syncs have succeeded."""
        os.setxattr(self._mountpoint, FAIL_SYNC, str(after).encode())

    def reads(self, path: str, register: Register) -> None:
        """Record the state that a register was read to have after a failure, and treat that state as acknowledged.

        The state is either the last acknowledged one, or one that was requested without a response.
        """
        if register != self.last_asked(path):
            self.asks(path, register)
        self.acknowledge_step(path, len(self._states(path)) - 1)

    def _mark(self) -> None:
        os.setxattr(self._mountpoint, MARK, str(len(self._responses)).encode())

    def acknowledge_step(self, path: str, step: int) -> None:
        """Record that a register's step, as numbered by `asks`, and all its earlier steps must now be durable."""
        self.record_response(
            lambda acknowledged: acknowledged.steps.update({path: max(step, acknowledged.steps.get(path, 0))})
        )

    def acknowledged(self, responses: int) -> Acknowledged:
        """Return everything that must be durable once the workload has received the given number of responses."""
        acknowledged = Acknowledged()
        for response in self._responses[:responses]:
            response(acknowledged)
        return acknowledged

    def last_asked(self, path: str) -> Register:
        return self._states(path)[-1]

    def is_kept(self, path: str, register: Register, acknowledged: Acknowledged) -> bool:
        """Return whether a register's state after a crash is the last acknowledged state or a later requested one."""
        return register in self._states(path)[acknowledged.steps.get(path, 0) :]

    def _states(self, path: str) -> Sequence[Register]:
        return self.asked.get(path, [UNPROMISED])
