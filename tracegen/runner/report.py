"""The report of a run (run.json), and whether the run is adequate as evidence. Pure.

If a fault had no effect, or was injected while clients were idle, a broken system could pass. Such a run is not
adequate, and the checker does not accept it.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from checker.history import Fault
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths

OPERATIONS_MIN: Final = 50
OVERLAPPING_MIN: Final = 50
"""The least number of operations during a fault. Where thousands of small runs count together, one is enough."""
SCHEMA: Final = 1


class RunReport(msgspec.Struct, frozen=True, kw_only=True):
    """The content of run.json. `problems` are those outside the protocol, such as a node that ended by itself.

    `load_from_us` is when the clients began, on the run's clock. `stages` are in seconds of real time. `stopped` has
    the nodes that were asked to stop at the end, and did so without a problem. `clients` has the number of each
    client's last operation. `unchecked` is what the final checks had to leave out. `manifest` is the one by which
    the checker judges the run; for `final_readers` and `archive`, see its `RunFile`. `crashes` are the nodes
    that ended by themselves, which is a problem only if the system `exits_cleanly`.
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
    archive: dict[str, Any] | None = None
    replication: dict[str, int] = {}
    mutants: tuple[str, ...] = ()
    system: str = ""
    options: dict[str, str] = {}
    crashes: list[str] = []


def read_report(run_paths: RunPaths) -> RunReport:
    """The run.json of a run. Raises HarnessError."""
    try:
        return msgspec.json.decode(run_paths.run.read_bytes(), type=RunReport)
    except (OSError, msgspec.MsgspecError) as error:
        raise HarnessError(f"{run_paths.root} is not the directory of a run: {error}") from error


@dataclass(frozen=True)
class Evidence:
    """The facts by which a run's adequacy is judged. The minimums are lower for listed operations."""

    injections: tuple[Fault, ...]
    outcomes: Mapping[str, int]
    writes_acknowledged: int
    operations_min: int = OPERATIONS_MIN
    overlapping_min: int = OVERLAPPING_MIN


def reasons_against(evidence: Evidence) -> list[str]:
    """Why this run is not adequate, one line per reason; empty if it is."""
    reasons = []
    for injection in evidence.injections:
        if not injection.took_effect:
            reasons.append(f"{injection.name} had no effect: {injection.detail}")
        elif (injection.overlapping or 0) < evidence.overlapping_min:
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
    return reasons


def read_faults(run_paths: RunPaths) -> list[Fault]:
    """The faults in a history that the runner has written, without the cost of decoding its operations."""
    lines = run_paths.history.read_bytes().splitlines()
    return [msgspec.json.decode(line, type=Fault) for line in lines if line.startswith(b'{"type":"fault"')]
