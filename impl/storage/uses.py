"""Tracking of which parts are in use, so that garbage collection and eviction never delete a part that is needed.

A part is collected only if a scan found no head that refers to it, and the part was not stored, read or held between
that scan and its deletion. One lock covers both the uses and the deletion. A hold lasts until the write of the head
that refers to the part is durable or has failed. The state is kept only in memory, so no part counts as unused after a
restart.

Eviction follows the same rule with a separate list of candidates. With a shared list, one task could put back a part
that a use had removed, and the other task would delete the part on a decision made before that use.
"""

import threading
from collections import Counter, OrderedDict
from collections.abc import Callable, Collection, Iterable, Mapping

from impl.config.limits import AdvancedSettings

Part = tuple[int, str]
"""A part's slot and its digest."""


class Uses:
    """A thread-safe record of the recent uses and holds of a node's parts, which guards their deletion."""

    def __init__(self, advanced: AdvancedSettings) -> None:
        self._advanced = advanced
        self._lock = threading.Lock()
        self._holds: Counter[Part] = Counter()
        self._unused_since_s: dict[Part, float] = {}
        self._to_evict: set[Part] = set()
        self._replaced_at_s: dict[Part, float] = {}
        self._recent: OrderedDict[Part, None] = OrderedDict()
        self.is_short_of_space = False
        """Whether the parts exceed the cache's limit and none can be evicted, so unused parts should go sooner."""

    @property
    def held(self) -> int:
        """The number of distinct parts that `hold` currently protects from deletion."""
        return len(self._holds)

    def used(self, part: Part) -> None:
        """Record that a part was just stored or read, which cancels its pending collection or eviction."""
        with self._lock:
            self._unused_since_s.pop(part, None)
            self._to_evict.discard(part)
            self._recent[part] = None
            self._recent.move_to_end(part)
            if len(self._recent) > self._advanced.recent_parts_max:
                self._recent.popitem(last=False)

    def replaced(self, parts: Iterable[Part], now_s: float) -> None:
        """Record that a cached object stopped referring to these parts at `now_s`. `stored` erases the record."""
        with self._lock:
            self._replaced_at_s |= dict.fromkeys(parts, now_s)
            while len(self._replaced_at_s) > self._advanced.recent_parts_max:
                del self._replaced_at_s[next(iter(self._replaced_at_s))]

    def stored(self, part: Part) -> None:
        """Record that a write needs a part, so that it no longer counts as replaced. Call `used` afterwards."""
        with self._lock:
            self._replaced_at_s.pop(part, None)

    def was_replaced(self, part: Part, before_s: float) -> bool:
        """Return whether a cached object dropped this part before `before_s`, and no write has stored it since."""
        return self._replaced_at_s.get(part, before_s) < before_s

    def oldest_first(self, parts: Iterable[Part]) -> list[Part]:
        """Return the parts sorted by their last use, oldest first. Parts with no remembered use precede all others."""
        with self._lock:
            order = {part: number for number, part in enumerate(self._recent)}
        return sorted(parts, key=lambda part: (order.get(part, -1), part))

    def hold(self, parts: Iterable[Part]) -> None:
        """Protect parts that a head is about to refer to from collection and eviction, until a matching `release`."""
        with self._lock:
            for part in parts:
                self._holds[part] += 1
                self._unused_since_s.pop(part, None)
                self._to_evict.discard(part)

    def release(self, parts: Iterable[Part]) -> None:
        """Undo one `hold` of each part, once the write of the head is durable or has failed."""
        with self._lock:
            for part in parts:
                self._holds[part] -= 1
                if not self._holds[part]:
                    del self._holds[part]

    def forget_gone(self, slots: Collection[int], present: Collection[Part]) -> None:
        """Stop tracking the unused parts in `slots` whose files are gone, that is, the parts not in `present`.

        Such entries would otherwise fill the bounded list permanently. A file can disappear without being collected,
        because corrupt files are quarantined and temporary files are renamed.
        """
        with self._lock:
            for part in [each for each in self._unused_since_s if each[0] in slots and each not in present]:
                del self._unused_since_s[part]

    def seen(self, named: Iterable[Part], unused: Collection[Part], now_s: float) -> Mapping[Part, float]:
        """Record the result of a garbage collection scan, and return the time since which each part has been unused.

        Args:
            named: The parts that a head refers to. They stop counting as unused.
            unused: The parts that no known head refers to.

        Returns:
            For each unused part, the `now_s` of the first scan that found it unused since its last use. Held parts are
            omitted, as are parts beyond the limit `grace_timers_max`.
        """
        with self._lock:
            for part in named:
                self._unused_since_s.pop(part, None)
            for part in unused:
                if part not in self._holds and len(self._unused_since_s) < self._advanced.grace_timers_max:
                    self._unused_since_s.setdefault(part, now_s)
            return {part: self._unused_since_s[part] for part in unused if part in self._unused_since_s}

    def remove_unused(self, part: Part, remove: Callable[[], None]) -> bool:
        """Call `remove` if `seen` found the part unused and it was not used or held since. Return whether it ran."""
        with self._lock:
            if part not in self._unused_since_s or part in self._holds:
                return False
            self._unused_since_s.pop(part, None)
            remove()
            return True

    def consider_evicting(self, parts: Iterable[Part]) -> None:
        """Replace the candidates for eviction with those of `parts` that are not held.

        A part stops being a candidate as soon as it is used or held.
        """
        with self._lock:
            self._to_evict = set(parts) - self._holds.keys()

    def remove_candidate(self, part: Part, remove: Callable[[], None]) -> bool:
        """Call `remove` if the part is still a candidate for eviction, and return whether it was called."""
        with self._lock:
            if part not in self._to_evict:
                return False
            self._to_evict.remove(part)
            self._unused_since_s.pop(part, None)
            remove()
            return True
