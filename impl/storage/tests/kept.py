"""A model of the registers and parts that a store must have, given its responses, and of those that it may have.

Without faults, the store responds exactly like the model, and each step sees the result of the previous step on its
path. After a fault, a path has its acknowledged state or one that was requested later, and the stored events agree with
the registers.
"""

from collections import Counter
from collections.abc import Mapping
from typing import Any

import msgspec

from impl.base.errors import AmberioError
from impl.base.model import UNPROMISED, Ballot, Head, Register, Rows
from impl.storage.listing import without_body
from impl.storage.tests.bursts import PATHS, Burst, slot_of
from impl.storage.uses import Part


class KeptRegisters:
    """The expected registers of a store, by path. A path without an entry is `UNPROMISED`."""

    def __init__(self) -> None:
        self.registers: dict[str, Register] = {}
        self.at_start: dict[str, Register] = {}

    def of(self, path: str) -> Register:
        return self.registers.get(path, UNPROMISED)

    def start(self) -> None:
        """Remember the current registers as the state with which a process starts."""
        self.at_start = dict(self.registers)

    def scan(self, prefix: str, after: str | None, limit: int) -> Rows:
        wanted = [
            (path, _unbodied(register))
            for path, register in sorted(self.registers.items(), key=lambda item: item[0].encode())
            if path.startswith(prefix) and (after is None or path.encode() > after.encode())
        ]
        return Rows(wanted[:limit], has_more=len(wanted) >= limit)

    def heads(self, slot: int) -> dict[str, Head | None]:
        return {
            path: _unbodied(register).head
            for path, register in self.registers.items()
            if register.head is not None and slot_of(path) == slot
        }

    def resolve(self, burst: Burst, is_dead: bool) -> list[AmberioError]:
        """Check a burst's responses and apply them to the model in order of arrival, and return the errors."""
        waiting = {path: [step for step in burst.asked if step.path == path and step.what != "read"] for path in PATHS}
        published = {path: [self.of(path)] for path in PATHS}
        refused: list[AmberioError] = []
        for step, response in burst.responses:
            if isinstance(response, Register):
                continue
            if isinstance(response, AmberioError):
                refused.append(response)
            if step.what != "read":
                place = next(place for place, other in enumerate(waiting[step.path]) if other is step)
                del waiting[step.path][place]
                assert place == 0 or response in refused, "the steps of a path are answered in order"
            if isinstance(response, AmberioError):
                continue
            found = self.of(step.path)
            wanted = step.decide(found)
            assert (response.found, response.register, response.taken) == (found, wanted.register, wanted.taken)
            if response.taken:
                self.registers[step.path] = response.register
                published[step.path].append(response.register)
        for step, response in burst.responses:
            if isinstance(response, Register) and not is_dead:
                assert response in published[step.path], "nobody sees a state before it is on disk"
        return refused

    def learn(self, burst: Burst, before: Mapping[str, Register], left: Mapping[str, Register]) -> None:
        """Check the registers that are `left` after a fault, and take them into the model.

        Each must result from a prefix of the burst's steps, applied to `before`. It must be no older than any state
        that was acknowledged or read.
        """
        for path in PATHS:
            chain = [before.get(path, UNPROMISED)]
            for step in burst.asked:
                if step.path == path and step.what != "read":
                    chain.append(step.decide(chain[-1]).register)
            seen = [self.of(path)]
            seen += [got for step, got in burst.responses if step.path == path and isinstance(got, Register)]
            assert left[path] in chain, "nothing is there that nobody asked for"
            last = len(chain) - 1 - chain[::-1].index(left[path])
            assert all(chain.index(register) <= last for register in seen), "what was answered outlives trouble"
            if left[path] != UNPROMISED:
                self.registers[path] = left[path]

    def check_events(
        self, left: Mapping[int, dict[str, Any]], emitted: list[tuple[int, dict[str, object]]], traced: int
    ) -> None:
        """Assert that the events since the last start agree with the registers.

        Args:
            left: The events that are still in the database, by number.
            emitted: The events that the tracer received, with their numbers.
            traced: The number of the last event that the database was allowed to prune.
        """
        assert list(left) == sorted(left)
        assert all(left[number] == event for number, event in emitted if number > traced), (
            "an event was forgotten too soon"
        )
        last = {event["path"]: event for _, event in sorted({**dict(emitted), **left}.items())}
        for path in PATHS:
            register = self.of(path)
            if path not in last:
                assert register == self.at_start.get(path, UNPROMISED)
                continue
            ballot = msgspec.convert(last[path]["ballot"], Ballot)
            assert ballot == (register.accepted if last[path]["event"] == "Accept" else register.promised)


class KeptParts:
    """A model of which parts exist, are intact and are held. `unused` has the time when each was first seen unused."""

    def __init__(self) -> None:
        self.is_whole: dict[Part, bool] = {}
        self.unused: dict[Part, float] = {}
        self.held: Counter[Part] = Counter()

    def start(self) -> None:
        """Forget which parts are held or unused, as a restart does."""
        self.unused, self.held = {}, Counter()

    @property
    def whole(self) -> list[Part]:
        return sorted(part for part, is_whole in self.is_whole.items() if is_whole)

    def in_slot(self, slot: int) -> list[Part]:
        return sorted(part for part in self.is_whole if part[0] == slot)

    def used(self, part: Part) -> None:
        self.unused.pop(part, None)

    def seen(self, named: set[Part], unused: set[Part], now_s: float) -> dict[Part, float]:
        """Record a scan's referenced and unreferenced parts, and return since when each unused part is unused."""
        for part in named:
            self.used(part)
        for part in unused - self.held.keys():
            self.unused.setdefault(part, now_s)
        return {part: since_s for part, since_s in self.unused.items() if part in unused}

    def hold(self, part: Part) -> bool:
        """Protect a part from collection, and return whether it exists."""
        self.held[part] += 1
        self.used(part)
        return part in self.is_whole

    def release(self, part: Part) -> None:
        self.held -= Counter([part])

    def discard(self, part: Part) -> bool:
        """Delete a part if it was seen unused and not put, read or held since. Return whether it was deleted."""
        is_gone = part in self.unused and part in self.is_whole
        self.used(part)
        if is_gone:
            del self.is_whole[part]
        return is_gone


def _unbodied(register: Register) -> Register:
    if register.head is None:
        return register
    return Register(register.promised, register.accepted, without_body(register.head))
