"""The verdict on a history, as it is written to verdict.json."""

from typing import Literal

import msgspec

from checker.history.history import Operation

Status = Literal["accepted", "refused", "undecided"]


class Anomaly(msgspec.Struct, frozen=True):
    """Something that the model forbids: its name ("stale-read", "G1c"), and why in a sentence or a few lines.

    `witness` are the few operations that show it; docs/verify/histories.md says in what sense. `judge` fills in `key`.
    """

    name: str
    explanation: str
    witness: tuple[Operation, ...]
    key: str = ""


class Verdict(msgspec.Struct, frozen=True, kw_only=True):
    """Refused if there is an anomaly; otherwise undecided if there are `reasons`; otherwise accepted.

    `anomalies` are the first few of each name, and `anomaly_counts` counts all that were found. `outcomes` counts the
    operations, and `observations` those that are evidence (`Model.is_evidence`). `keys` has the status of each key,
    which is the partial answer of an undecided verdict; a model that judges all keys together has the one key "".
    """

    status: Status
    model: str
    promise: str = ""
    anomalies: list[Anomaly] = []
    anomaly_counts: dict[str, int] = {}
    reasons: list[str] = []
    outcomes: dict[str, int] = {}
    observations: int = 0
    keys: dict[str, Status] = {}
    elapsed_s: float = 0.0

    @property
    def exit_code(self) -> int:
        """0 if accepted, 1 if refused, 2 if undecided."""
        return ("accepted", "refused", "undecided").index(self.status)
