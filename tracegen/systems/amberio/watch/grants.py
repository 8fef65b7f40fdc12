"""The rules of spec/tla/Grants.tla, in Python: a replica takes no head while a read lease rests on its register."""

from collections.abc import Callable
from typing import Any, Final

from tracegen.systems.amberio.watch import events

GRANT_MS: Final = 1100
_CHANGES: Final = frozenset((events.Accept, events.Claim, events.Adopt, events.Copy, events.Rejoin))


class Grants:
    """The grants of one path. Each method returns the rule that is broken, or ""."""

    def __init__(self) -> None:
        self._holders: dict[str, set[str]] = {}

    def actions(self) -> dict[type, Callable[[Any], str]]:
        return {events.Grant: self._grant, events.Recall: self._recall}

    def broken(self, event: Any, kind: type) -> str:
        return "MayChange(r)" if event.node in self._holders and kind in _CHANGES else ""

    def _grant(self, event: events.Grant) -> str:
        self._holders.setdefault(event.node, set()).add(event.holder)
        return ""

    def _recall(self, event: events.Recall) -> str:
        holders = self._holders.pop(event.node, set())
        is_over = holders.issubset(event.released) or event.waited_ms >= GRANT_MS
        return "" if is_over else r"Holders(r) \ released # {} => othersExpired"
