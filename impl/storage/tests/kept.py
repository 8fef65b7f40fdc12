"""The model of a store: what registers and parts it must have, by what it has answered, and what it may have besides.

While all is well the store answers as these dicts do, and each step finds what the one before it on its path left.
After trouble a path has what was acknowledged, or something that was asked for after it; and the events that are kept
agree with the registers.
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
    """The registers by their paths; one that is not named is UNPROMISED."""

    def __init__(self) -> None:
        self.registers: dict[str, Register] = {}
        self.at_start: dict[str, Register] = {}

    def of(self, path: str) -> Register:
        return self.registers.get(path, UNPROMISED)

    def start(self) -> None:
        """A process begins with what is there."""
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
        """Take over what was answered, in the order in which it came; what was refused."""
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
        """Take over what trouble left.

        A path has what was acknowledged, or what was asked for later; and what was read of it, it still has.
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
        """The events since the start that were written (up to `traced`) or are left agree with the registers."""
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
    """Which parts are there, whole or not, and who uses them. `unused` has since when a part was seen unused."""

    def __init__(self) -> None:
        self.is_whole: dict[Part, bool] = {}
        self.unused: dict[Part, float] = {}
        self.held: Counter[Part] = Counter()

    def start(self) -> None:
        """A restart forgets which parts are in use."""
        self.unused, self.held = {}, Counter()

    @property
    def whole(self) -> list[Part]:
        return sorted(part for part, is_whole in self.is_whole.items() if is_whole)

    def in_slot(self, slot: int) -> list[Part]:
        return sorted(part for part in self.is_whole if part[0] == slot)

    def used(self, part: Part) -> None:
        self.unused.pop(part, None)

    def seen(self, named: set[Part], unused: set[Part], now_s: float) -> dict[Part, float]:
        """A pass has found these; since when those of them are unused that are."""
        for part in named:
            self.used(part)
        for part in unused - self.held.keys():
            self.unused.setdefault(part, now_s)
        return {part: since_s for part, since_s in self.unused.items() if part in unused}

    def hold(self, part: Part) -> bool:
        """Hold it; True if it is there."""
        self.held[part] += 1
        self.used(part)
        return part in self.is_whole

    def release(self, part: Part) -> None:
        self.held -= Counter([part])

    def discard(self, part: Part) -> bool:
        """Only what was seen unused goes, and not if anybody has put, read or held it since; True if it is gone."""
        is_gone = part in self.unused and part in self.is_whole
        self.used(part)
        if is_gone:
            del self.is_whole[part]
        return is_gone


def _unbodied(register: Register) -> Register:
    if register.head is None:
        return register
    return Register(register.promised, register.accepted, without_body(register.head))
