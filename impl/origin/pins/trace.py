"""The events of spec/pin/Pin.tla, for `cache.trace_file`. spec/pin/manifest.toml lists their fields."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise

from impl.origin.cache.calls.common import Body, Key
from impl.origin.cache.calls.pins import Holdings
from impl.origin.cache.disk.file import Extent
from impl.origin.cache.index.trace import IndexTrace, Part
from impl.origin.cache.pages.blocks import stored_version
from impl.origin.cache.pages.pages import Pages
from impl.origin.definition.origin import Origin
from impl.origin.shared.misses import body_of
from impl.protocol.cache import Term
from impl.protocol.key_ranges import KeyRange, below, is_within, only
from impl.protocol.pins import keys_of, states_at


class PinTrace:
    """The writer of one node's trace events for Pin.tla. Its methods do nothing if tracing is off.

    In each method, `maintainer` is an id from `new_id`, and `pin` has the pin's prefix as its key.
    """

    def __init__(self, trace: IndexTrace, pages: Pages) -> None:
        self.is_on = trace.is_on
        self.new_id = trace.new_id
        self._trace = trace
        self._pages = pages

    def change(self, origin_id: str | None, keys: KeyRange) -> None:
        """Write the event Change: the node may have lost something of these keys. An id of None means all origins."""
        if origin_id is None:
            self._trace.emit_everywhere("Change")
        else:
            self._trace.emit("Change", origin_id, [keys])

    def begin(self, maintainer: str, pin: Key, members: Sequence[str], term: Term, copies: int, origin: Origin) -> None:
        """Write the event BeginRound with a round's settings. Call this before the round polls any node."""
        settings = {"members": members, "replicas": term.replicas, "copies": min(copies, len(members))}
        self._emit("BeginRound", maintainer, pin, **settings, is_exclusive=not origin.is_shared)

    def poll(self, maintainer: str, pin: Key) -> None:
        """Write the event Poll. Call this just before the node tells a maintainer which keys have changed."""
        self._emit("Poll", maintainer, pin)

    def inspect(self, maintainer: str, origin: Origin, keys: KeyRange, found: Holdings) -> None:
        """Write the event Inspect with the node's entries and held blocks. Call this on the cache's thread."""
        if self.is_on:
            parts = self._holdings(origin, KeyRange(keys.start, found.stop), found)
            self._trace.emit_parts("Inspect", origin.id, parts, maintainer=maintainer)

    def read_registers(
        self,
        maintainer: str,
        origin_id: str,
        keys: KeyRange,
        bodies: Mapping[str, Body | None],
        unknown: list[KeyRange],
    ) -> None:
        """Write the event ReadRegister with the current body of each key in a range of an exclusive origin.

        Args:
            bodies: For each known object, the body that the pin must hold, or None if it need hold nothing.
            unknown: The sorted ranges in which a key that `bodies` lacks may have an object.
        """
        if self.is_on:
            pieces = _pieces(keys, [*map(only, bodies), *unknown])
            known = (piece for piece in pieces if piece.start in bodies or not is_within(piece.start, unknown))
            parts: list[Part] = [(piece, {"body": self._body(bodies.get(piece.start))}) for piece in known]
            self._trace.emit_parts("ReadRegister", origin_id, parts, maintainer=maintainer)

    def release(self, origin_id: str, extents: Sequence[Extent]) -> None:
        """Write the event Release, just before the node allows the eviction of some held blocks."""
        if self.is_on:
            parts: list[Part] = [(only(key), {"blocks": own}) for key, own in self._blocks(extents).items()]
            self._trace.emit_parts("Release", origin_id, parts)

    def report(self, maintainer: str, pin: Key) -> None:
        """Write the event Report, which says that a round has found the pin ready."""
        self._trace.emit("Report", pin.origin_id, [below(pin.key)], maintainer=maintainer)

    def _emit(self, event: str, maintainer: str, pin: Key, **fields: object) -> None:
        if maintainer:
            self._trace.emit(event, pin.origin_id, keys_of(pin.key), maintainer=maintainer, **fields)

    def _holdings(self, origin: Origin, keys: KeyRange, found: Holdings) -> Iterator[Part]:
        held = self._blocks(extent for extent in found.extents if extent.is_held)
        objects = (only(entry.start) for entry in found.entries if entry.description.etag is not None)
        pieces = _pieces(keys, [*found.entries, *objects, *map(only, held)])
        for piece, state in zip(pieces, states_at(found.entries, [each.start for each in pieces]), strict=True):
            entries = []
            if state:  # No client can read a key that the origin may mistake for another.
                is_read = state.etag is not None and not origin.may_mistake(piece.start)
                body = body_of(Key("", origin.id, piece.start), state) if is_read else None
                entries.append({"body": self._body(body), "isComplete": state.is_complete or not is_read})
            yield piece, {"entries": entries, "held": held.get(piece.start, [])}

    def _body(self, body: Body | None) -> dict[str, object]:
        if body is None:
            return {"name": "", "blocks": 0}
        blocks = -(-body.size_bytes // self._pages.block_bytes)
        return {"name": stored_version(body, self._pages.page_bytes), "blocks": blocks}

    def _blocks(self, extents: Iterable[Extent]) -> dict[str, list[object]]:
        blocks = defaultdict[str, list[object]](list)
        for extent in extents:
            blocks[extent.key].append({"name": extent.version, "number": 1 + extent.start // self._pages.block_bytes})
        return blocks


def _pieces(keys: KeyRange, ranges: Sequence[KeyRange]) -> list[KeyRange]:
    """Cut a range of keys at the borders of other ranges."""
    borders = {border for each in ranges for border in (each.start, each.stop) if border in keys}
    return [KeyRange(*ends) for ends in pairwise((*sorted({keys.start, *borders}), keys.stop))]
