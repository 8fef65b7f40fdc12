"""Writes the events of spec/recovery/Fence.tla. spec/recovery/fence.toml maps them to its actions.

The events report what was read and how much time has passed, and never the decision that a node has derived from that.
"""

import math
from typing import Final, Literal, Protocol

from impl.base.environment import Clock
from impl.protocol import site_events as events
from impl.protocol.tiering import WAITED_MS_MAX
from impl.tracing.tracer import Tracer

RECOVERY: Final = "recovery"
"""The name of the behaviour that has the steps of a recovery."""


class _Identity(Protocol):
    @property
    def id(self) -> str: ...
    @property
    def lineage(self) -> str: ...
    @property
    def epoch(self) -> int: ...


class _Record(Protocol):
    @property
    def owner(self) -> _Identity: ...
    @property
    def state(self) -> Literal["taking", "held", "released"]: ...
    @property
    def lease_s(self) -> float: ...


class FenceTrace:
    """The writer of the trace events of one `OriginFence`.

    `key` is the fence's key at the origin. `name` identifies the behaviour of Fence.tla to which the events belong.
    """

    def __init__(self, tracer: Tracer, clock: Clock, key: str, name: str, process: events.Process) -> None:
        self._tracer = tracer
        self._is_on = tracer.is_complete
        self._clock = clock
        self._key = key
        self._subject = name, process
        self._granted_s = self._read_s = 0.0

    def now_s(self) -> float:
        """Return the monotonic time, or 0 if tracing is off."""
        return self._clock.monotonic_s() if self._is_on else 0.0

    def new_exchange(self) -> str:
        """Return the id for a request to the origin, or "" if tracing is off."""
        return self._tracer.new_id()

    def read(self, exchange: str, asked_s: float, site: _Identity, found: _Record | None, etag: str | None) -> None:
        """Emit ReadFence for a read that renews or releases a lease, and that began at the monotonic `asked_s`."""
        if self._is_on:
            self._read_s = self.now_s()
            if found is not None and (found.owner, found.state) == (site, "held"):
                self._granted_s = asked_s
            at_origin = events.Exchange(exchange, self._key, etag, None)
            self._tracer.emit(events.ReadFence(*self._subject, _site(site), _content(found), at_origin))
            self._tracer.flush()  # before the disks forget a refusal

    def inspect(self, exchange: str, site: _Identity | None, found: _Record | None, etag: str | None) -> None:
        """Emit InspectFence for a read that only checks whether this site has been replaced.

        `site` is None if the node has not needed its identity, or has none. `found` is None if there is no fence.
        """
        if self._is_on:
            at_origin = events.Exchange(exchange, self._key, etag, None)
            self._tracer.emit(events.InspectFence(*self._subject, _site(site), _content(found), at_origin))
            self._tracer.flush()

    def write(self, exchange: str, sent_s: float, new: _Record, replaced: str | None, etag: str | None) -> None:
        """Emit WriteFence for an attempt to write the record `new`, sent at the monotonic time `sent_s`.

        `replaced` is the ETag that the write expected, or None if it expected no fence. `etag` is the fence's new ETag,
        or None if the write is not known to have succeeded.
        """
        if self._is_on:
            at_origin = events.Exchange(exchange, self._key, etag, replaced or "*") if etag else None
            self._tracer.emit(events.WriteFence(*self._subject, _content(new), _ms(sent_s - self._read_s), at_origin))

    def step(
        self, kind: type[events.MissFence | events.RememberRefusal | events.FailToRemember | events.AdmitWrite]
    ) -> None:
        """Record an event that has no fields of its own."""
        if self._is_on:
            self._tracer.emit(kind(*self._subject))

    def use_lease(self, kind: type[events.SendWrite | events.AcknowledgeWrite], needed_s: float) -> None:
        """Emit the event for a step that needs a lease, with the age of the lease at the monotonic `needed_s`.

        `needed_s` must be taken before the lease is checked, because a process may pause right after any check.
        """
        if self._is_on:
            self._tracer.emit(kind(*self._subject, _ms(needed_s - self._granted_s)))

    def read_checkpoint(self, epoch: int) -> None:
        """Record that the recovery to this epoch begins to read its checkpoint."""
        self._tracer.emit(events.ReadCheckpoint(*self._subject, epoch))


def _site(site: _Identity | None) -> events.Site:
    return events.Site(site.id, site.lineage, site.epoch) if site else events.Site("", "", 0)


def _content(record: _Record | None) -> events.FenceContent:
    if record is None:
        return events.FenceContent(_site(None), "missing", 0)
    return events.FenceContent(_site(record.owner), record.state, _ms(record.lease_s))


def _ms(seconds: float) -> int:
    return min(max(0, math.ceil(seconds * 1000)), WAITED_MS_MAX)
