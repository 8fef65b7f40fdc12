"""Writes the events of spec/tiering/Lookup.tla. spec/tiering/lookup.toml maps them to its actions.

Ages and registers are evaluated here once more, so that an event does not merely repeat the decision that it reports.
"""

import math
from collections.abc import Iterable
from typing import Final, NamedTuple

from impl.base.model import Head
from impl.node.context import NodeContext
from impl.protocol import origin_events as events
from impl.protocol.change import Result
from impl.protocol.tiering import WAITED_MS_MAX


class Asked(NamedTuple):
    """A request to an origin: when it began on the monotonic clock, and its id, which is empty unless it is traced."""

    at_s: float
    id: str = ""


NEVER_ASKED: Final = Asked(-math.inf)


class LookupTrace:
    """The writer of a node's trace events for Lookup.tla. A `subject` is a path, or the prefix of a list."""

    def __init__(self, context: NodeContext) -> None:
        self._tracer = context.tracer
        self._clock = context.clock
        self._lifetime_s = context.settings.shipping.lookup_lifetime_s

    def begin(self) -> Asked:
        """Return the time and the id of a request that is about to be sent."""
        return Asked(self._clock.monotonic_s(), self._tracer.new_id())

    def ask(
        self, asked: Asked, subject: str, source: events.Source, etag: str | None = None, *, is_hidden: bool = False
    ) -> None:
        """Emit the event Ask for the response to a lookup or a list of `subject`.

        `etag` is that of the object found, or None. `is_hidden` is true if the cluster ignores that object.
        """
        if asked.id:
            self._tracer.emit(
                events.Ask(lookup=asked.id, subject=subject, source=source, etag=etag, is_hidden=is_hidden)
            )

    def answer(
        self,
        asked: Asked,
        subject: str,
        read_s: float,
        overruled: Iterable[tuple[Head | None, str]],
        lifetime_s: float | None = None,
    ) -> None:
        """Emit the event Answer, which says that an origin's response is used in place of registers.

        `overruled` has the head that was found for each path of the response, with the id of the origin. Those heads
        had been read by the monotonic time `read_s`. A list passes the `list_lifetime_s` of its origin as `lifetime_s`.
        """
        if asked.id:
            answer = events.Answer(
                lookup=asked.id,
                subject=subject,
                age_ms=_ms(read_s - asked.at_s),
                lifetime_ms=_ms(lifetime_s or self._lifetime_s),
                found_register=any(head and (head.version_ids or head.origin == origin) for head, origin in overruled),
            )
            self._tracer.emit(answer)

    def imported(self, asked: Asked, path: str, seen: Head | None, result: Result, vacant_at_s: float | None) -> None:
        """Emit the event Import, if `result` shows that the import of a path has taken effect.

        `seen` is the head before the lookup. `vacant_at_s` is the monotonic time at which the coordinator last found
        that the register may have been forgotten, or None if it never did.
        """
        if asked.id and result.outcome == "applied" and (head := result.head):
            event = events.Import(
                lookup=asked.id,
                subject=path,
                age_ms=_ms((vacant_at_s or self._clock.monotonic_s()) - asked.at_s),
                lifetime_ms=_ms(self._lifetime_s),
                etag=head.origin_etag,
                found_register=len(head.recent) > 1 and head.recent[-2].generation != (seen and seen.generation),
                was_forgotten=vacant_at_s is not None,
            )
            self._tracer.emit(event)

    def forget(self, path: str, head: Head, published: events.Published, waited_s: float, lifetime_s: float) -> None:
        """Emit the event Forget for the eviction of a head whose shipment was finalized `waited_s` ago.

        `lifetime_s` is the `list_lifetime_s` of the head's origin.
        """
        if eviction := self._tracer.new_id():
            event = events.Forget(
                lookup=eviction,
                subject=path,
                age_ms=_ms(waited_s),
                lifetime_ms=_ms(lifetime_s),
                is_deleted=head.deleted,
                published=published,
            )
            self._tracer.emit(event)


def _ms(seconds: float) -> int:
    return min(int(seconds * 1000), WAITED_MS_MAX)
