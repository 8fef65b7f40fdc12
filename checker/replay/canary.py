"""The canary: the beginning of a real trace with one field corrupted. A TLC that accepts it gives no verdict."""

from collections.abc import Sequence
from dataclasses import replace

from msgspec import UNSET

from checker.trace.manifest import Canary
from checker.trace.pack import PackedTrace, Packer


def corrupted(packer: Packer, packed: Sequence[PackedTrace]) -> tuple[int, PackedTrace] | None:
    """The shortest prefix that ends with an event to corrupt, corrupted, and the place of its trace in `packed`."""
    for canary in packer.manifest.canaries:
        fields = packer.manifest.kinds[canary.event].fields
        column = 1 + ["node", *fields].index(canary.field)
        if found := _earliest(packer, packed, canary, column):
            place, number = found
            trace = packed[number]
            row = [*trace.rows[place]]
            if canary.field == "node":
                row[column] = len(packer.traces.nodes) + 1  # trace_data.UNKNOWN_NODE; any real one might be allowed
            else:
                row[column] = packer.ordinals.another(fields[canary.field], row[column])
            return number, replace(trace, indices=trace.indices[: place + 1], rows=[*trace.rows[:place], row])
    return None


def _earliest(packer: Packer, packed: Sequence[PackedTrace], canary: Canary, column: int) -> tuple[int, int] | None:
    """The earliest step that has the field: its place in its trace, and that of the trace."""
    kind = packer.numbers[canary.event]
    source = packer.manifest.kinds[canary.event].sources.get(canary.field)
    absent = packer.ordinals.tables[source.domain][UNSET] if source and source.optional else None
    best: tuple[int, int] | None = None
    for number, trace in enumerate(packed):
        for place in range(trace.initial, len(trace.rows) if best is None else min(best[0], len(trace.rows))):
            if trace.rows[place][0] == kind and trace.rows[place][column] != absent:
                best = place, number
                break
    return best
