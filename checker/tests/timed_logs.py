"""The definition of which timed events must precede which, for comparisons with brute force."""

from typing import NamedTuple

from checker.tests.relay_logs import Line


class Timing(NamedTuple):
    """The keys of [order]. Only a Commit may be late."""

    uncertainty: int = 0
    late: int = 0
    has_ends: bool = False

    @property
    def keys(self) -> str:
        late = f"late = {{ Commit = {self.late} }}\n" if self.late else ""
        return f"uncertainty = {self.uncertainty}\n{late}" + ('end = "end"\n' if self.has_ends else "")


def must_precede(first: Line, second: Line, timing: Timing) -> bool:
    """Return whether a line must be replayed before a later one of a log that is sorted by the ends."""
    if first["id"] in second.get("cause", ()):
        return True
    late = timing.late if second["event"] == "Commit" else 0
    gap = second["at"] - late - first["end"]
    if first["node"] != second["node"]:
        return bool(gap > 2 * timing.uncertainty)
    return bool(gap > 0 if late or timing.has_ends else gap >= 0)
