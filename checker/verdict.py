"""The checker's verdict on a run: plain values, as written to verdict.json and shown in reports."""

from typing import Final, Literal

import msgspec

from checker.scope import Scope

SCHEMA: Final = 1
Status = Literal["accepted", "refused", "unchecked"]
EXIT_CODES: Final[dict[Status, int]] = {"accepted": 0, "refused": 1, "unchecked": 2}


class Conjunct(msgspec.Struct, frozen=True):
    """One condition of the action that refused an event: its text in the spec, whether it holds, and both sides.

    `holds` is None if TLC could not evaluate it; `left` and `right` are empty if it is not a comparison. If they are
    compound values, `differences` says where they differ.
    """

    text: str
    holds: bool | None
    left: str = ""
    right: str = ""
    of: str = ""
    differences: list[str] = []


class Refusal(msgspec.Struct, frozen=True, kw_only=True):
    """A key whose trace is not a behaviour of the spec: the first event refused, and why.

    `position` counts from 1. The first few refusals are explained in full; the others have their conjuncts up to the
    first false one, and no state.
    `rule` is set if the event was refused not by TLC, but by a rule on causes and on what messages carry, or
    by an invariant or a property.
    """

    key: str
    event: str
    file: str
    line: int
    position: int
    action: str
    text: str
    rule: str = ""
    conjuncts: list[Conjunct] = []
    causes: list[str] = []
    state: dict[str, str] = {}
    enabled: list[str] = []


class HistoryFault(msgspec.Struct, frozen=True, kw_only=True):
    """Answers that no linearizable object could have given to clients."""

    key: str
    rule: str
    text: str
    operations: list[str] = []


class Verdict(msgspec.Struct, kw_only=True):
    """The verdict on one run. `reasons` says why a run is unchecked; `notes` has anything else worth knowing.

    `problems` are grounds to refuse the run whatever its traces and histories show: failures outside the protocol that
    the run itself reports, and contradictions between its records.

    `distinct_states` is what TLC found, `expected_states` what it must find if every event was replayed exactly once.
    `canary` says whether the canaries were refused; it is None if a violation stopped TLC first.
    """

    status: Status
    run: str
    spec: str
    events: int
    traces: int
    refused: list[Refusal]
    history: list[HistoryFault]
    distinct_states: int
    expected_states: int
    canary: bool | None
    collision: str
    coverage: dict[str, dict[str, int]]
    never_taken: list[str]
    stages: dict[str, float]
    notes: list[str]
    reasons: list[str]
    problems: list[str] = []
    scope: Scope = msgspec.field(default_factory=Scope)
    schema: int = SCHEMA

    @property
    def exit_code(self) -> int:
        return EXIT_CODES[self.status]

    @property
    def has_branched(self) -> bool:
        """Are there more states than events, in a run whose manifest allows that?"""
        return self.distinct_states > self.expected_states and not self.reasons

    @property
    def expectation(self) -> str:
        """What reports say after the number of distinct states."""
        count = f"{self.expected_states:,}"
        return f"(at least {count} expected)" if self.has_branched else f"of {count} expected"
