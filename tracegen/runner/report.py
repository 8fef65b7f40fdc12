"""The report of a run (run.json), and whether the run is adequate as evidence. Pure.

If a fault had no effect, or struck while clients were idle, a broken system could pass. Such a run is not adequate, and
the checker does not accept it.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

import msgspec

from checker.history.amberio.archive import ArchiveKeys
from tracegen.faults.inject import Injection

OPERATIONS_MIN: Final = 50
OVERLAPPING_MIN: Final = 50
"""The least number of operations during a fault. Where thousands of small runs count together, one is enough."""
SCHEMA: Final = 1


class RunReport(msgspec.Struct, frozen=True, kw_only=True):
    """The content of run.json. `problems` are those outside the protocol, such as a node that ended by itself.

    `load_from_us` is when the clients began, on the run's clock. `stages` are in seconds of real time. `stopped` has
    the nodes that were asked to stop at the end, and did so without a problem. `clients` has the number of each
    client's last operation. `unchecked` is what the final checks had to leave out. `manifest` is the one by which
    the checker judges the run; for `final_readers` and `archive`, see its `RunFile`.
    """

    schema: int = SCHEMA
    id: str
    scenario: str
    says: str
    seed: int
    backend: str
    started_ms: int
    epoch_ms_at_zero_us: int
    duration_s: float
    nodes: tuple[str, ...]
    replication: dict[str, int]
    mutants: tuple[str, ...]
    adequate: bool
    inadequate: list[str]
    problems: list[str]
    operations: dict[str, int]
    kinds: dict[str, int]
    stages: dict[str, float]
    versions: dict[str, str]
    unchecked: tuple[str, ...] = ()
    manifest: str = ""
    load_from_us: int = 0
    stopped: tuple[str, ...] = ()
    clients: dict[str, int] = {}
    final_readers: tuple[str, ...] = ()
    archive: ArchiveKeys | None = None


@dataclass(frozen=True)
class Evidence:
    """The facts by which a run's adequacy is judged. The minimums are lower for listed operations."""

    injections: tuple[Injection, ...]
    outcomes: Mapping[str, int]
    writes_acknowledged: int
    traced_nodes: frozenset[str]
    nodes: tuple[str, ...]
    operations_min: int = OPERATIONS_MIN
    overlapping_min: int = OVERLAPPING_MIN


def reasons_against(evidence: Evidence) -> list[str]:
    """Why this run is not adequate, one line per reason; empty if it is."""
    reasons = []
    for injection in evidence.injections:
        if not injection.bit:
            reasons.append(f"{injection.name} did not bite: {injection.probe}")
        elif injection.overlapping < evidence.overlapping_min:
            reasons.append(
                f"{injection.name} overlapped only {injection.overlapping} operations of clients; "
                f"{evidence.overlapping_min} at least"
            )
    total = sum(evidence.outcomes.values())
    if evidence.outcomes.get("ok", 0) < evidence.operations_min:
        reasons.append(
            f"only {evidence.outcomes.get('ok', 0)} of {total} operations succeeded; {evidence.operations_min} at least"
        )
    if not evidence.writes_acknowledged:
        reasons.append("no write was acknowledged")
    for node in evidence.nodes:
        if node not in evidence.traced_nodes:
            reasons.append(f"{node} left no trace")
    return reasons
