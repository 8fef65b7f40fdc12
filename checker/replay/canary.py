"""Makes the canary: a prefix of a real trace with one field corrupted. If TLC accepts it, the run gets no verdict."""

from collections.abc import Sequence

from msgspec import UNSET

from checker.trace.manifest import Canary
from checker.trace.pack import PackedTrace, Packer


def corrupted(packer: Packer, packed: Sequence[PackedTrace]) -> tuple[int, PackedTrace] | None:
    """Make a canary: a prefix of one of the traces, with one field of its last event corrupted so that TLC refuses it.

    The field is the first of the manifest's canaries that occurs in any trace, and the prefix is as short as possible.

    Returns:
        The index of the original trace in `packed`, and the canary. None if no event has a field to corrupt.
    """
    for canary in packer.manifest.canaries:
        fields = packer.manifest.kinds[canary.event].fields
        column = 1 + ["node", *fields].index(canary.field)
        if found := _earliest(packer, packed, canary, column):
            place, number = found
            trace = packed[number]
            row = [*trace.rows[place]]
            if canary.field == "node":
                row[column] = len(packer.traces.nodes) + 1  # trace_data.UNKNOWN; any real one might be allowed
            else:
                row[column] = packer.ordinals.another(fields[canary.field], row[column])
            prefix = packer.cut(trace, place + 1)
            prefix.rows[place] = row
            return number, prefix
    return None


def _earliest(packer: Packer, packed: Sequence[PackedTrace], canary: Canary, column: int) -> tuple[int, int] | None:
    """Return (position in its trace, index of the trace) for the earliest step with the canary's field, or None."""
    kind = packer.numbers[canary.event]
    source = packer.manifest.kinds[canary.event].sources.get(canary.field)
    absent = packer.ordinals.tables[source.domain][UNSET] if source and source.optional else None
    best: tuple[int, int] | None = None
    for number, trace in enumerate(packed):
        for place in range(trace.initial, trace.required if best is None else min(best[0], trace.required)):
            if trace.rows[place][0] == kind and trace.rows[place][column] != absent:
                best = place, number
                break
    return best
