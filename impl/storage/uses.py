"""Tracks which parts are in use, and since when the others have been seen unused, named by no head.

A part is collected only if it was seen unused, and was not stored, read or held from then until its file is gone; one
lock covers all of that. A hold lasts until the head that names the part is durable, or has failed. In memory only:
after a restart, nothing has been seen unused yet.

Eviction follows the same rule with a list of its own. With one list for both, either task could put a part back that
a use has taken off, and the other would delete it on a decision made before that use.
"""

import threading
from collections import Counter, OrderedDict
from collections.abc import Callable, Collection, Iterable, Mapping

from impl.config.limits import AdvancedSettings

Part = tuple[int, str]
"""A part's slot and its digest."""


class Uses:
    """The uses of one node's parts. Thread-safe."""

    def __init__(self, advanced: AdvancedSettings) -> None:
        self._advanced = advanced
        self._lock = threading.Lock()
        self._holds: Counter[Part] = Counter()
        self._unused_since_s: dict[Part, float] = {}
        self._to_evict: set[Part] = set()
        self._replaced_at_s: dict[Part, float] = {}
        self._recent: OrderedDict[Part, None] = OrderedDict()
        self.is_short_of_space = False
        """Set while the parts exceed the cache's limit, and none can be evicted: unused ones should go sooner."""

    @property
    def held(self) -> int:
        """The number of parts that are held."""
        return len(self._holds)

    def used(self, part: Part) -> None:
        """Record that the part was stored or read just now."""
        with self._lock:
            self._unused_since_s.pop(part, None)
            self._to_evict.discard(part)
            self._recent[part] = None
            self._recent.move_to_end(part)
            if len(self._recent) > self._advanced.recent_parts_max:
                self._recent.popitem(last=False)

    def replaced(self, parts: Iterable[Part], now_s: float) -> None:
        """Record that a cached object has stopped naming these parts. Storing one again undoes that."""
        with self._lock:
            self._replaced_at_s |= dict.fromkeys(parts, now_s)
            while len(self._replaced_at_s) > self._advanced.recent_parts_max:
                del self._replaced_at_s[next(iter(self._replaced_at_s))]

    def stored(self, part: Part) -> None:
        """Record that a write needs the part. Call `used` afterwards."""
        with self._lock:
            self._replaced_at_s.pop(part, None)

    def was_replaced(self, part: Part, before_s: float) -> bool:
        """Was the part `replaced` before this time, and not stored since?"""
        return self._replaced_at_s.get(part, before_s) < before_s

    def oldest_first(self, parts: Iterable[Part]) -> list[Part]:
        """Sort these parts by their last use, oldest first; those not used since the start come before all others."""
        with self._lock:
            order = {part: number for number, part in enumerate(self._recent)}
        return sorted(parts, key=lambda part: (order.get(part, -1), part))

    def hold(self, parts: Iterable[Part]) -> None:
        """Hold parts that a head is about to name, until a matching `release`."""
        with self._lock:
            for part in parts:
                self._holds[part] += 1
                self._unused_since_s.pop(part, None)
                self._to_evict.discard(part)

    def release(self, parts: Iterable[Part]) -> None:
        """Release held parts: their head is durable, or has failed."""
        with self._lock:
            for part in parts:
                self._holds[part] -= 1
                if not self._holds[part]:
                    del self._holds[part]

    def forget_gone(self, slots: Collection[int], present: Collection[Part]) -> None:
        """Forget the unused parts of these slots that are not present, or they would fill the list permanently.

        A file may go without being collected: a corrupt one is quarantined, and a temporary one is renamed.
        """
        with self._lock:
            for part in [each for each in self._unused_since_s if each[0] in slots and each not in present]:
                del self._unused_since_s[part]

    def seen(self, named: Iterable[Part], unused: Collection[Part], now_s: float) -> Mapping[Part, float]:
        """Record that no known head names the parts in `unused`; returns since when each has been unused.

        That is `now_s` for a part that is seen unused for the first time since its last use. Held parts are not unused.
        """
        with self._lock:
            for part in named:
                self._unused_since_s.pop(part, None)
            for part in unused:
                if part not in self._holds and len(self._unused_since_s) < self._advanced.grace_timers_max:
                    self._unused_since_s.setdefault(part, now_s)
            return {part: self._unused_since_s[part] for part in unused if part in self._unused_since_s}

    def remove_unused(self, part: Part, remove: Callable[[], None]) -> bool:
        """Call `remove` unless the part was used since it was seen unused; True if it was called."""
        with self._lock:
            if part not in self._unused_since_s or part in self._holds:
                return False
            self._unused_since_s.pop(part, None)
            remove()
            return True

    def consider_evicting(self, parts: Iterable[Part]) -> None:
        """Make these the candidates for eviction, unless they are held. Any use from now on takes one off the list."""
        with self._lock:
            self._to_evict = set(parts) - self._holds.keys()

    def remove_candidate(self, part: Part, remove: Callable[[], None]) -> bool:
        """Call `remove` if the part is still a candidate for eviction; True if it was called."""
        with self._lock:
            if part not in self._to_evict:
                return False
            self._to_evict.remove(part)
            self._unused_since_s.pop(part, None)
            remove()
            return True
