"""The findings of an audit, and the waivers that justify some of them."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

import msgspec

from checker.errors import CannotCheck
from checker.support.text import read_toml
from checker.verdict import Anomaly, Check
from checker.verdict.scope import counted

AUDIT: Final = "audit"
PROMISE: Final = (
    "The replay notices a wrong, missing, repeated or reordered event, and the logs exercise the whole spec."
)
NOT_ACCEPTED: Final = "an audit needs logs that are accepted; `checker verify` explains why these are not"
GAPS: Final = {
    "event": "No change to the events of this kind was noticed.",
    "field": "The logs are accepted with wrong values in this field.",
    "range": "An absurd value in this field was refused, but no plausible one.",
    "member": "The logs are accepted if this set or list loses a member.",
    "drop": "The logs are accepted without events of this kind.",
    "repeat": "The logs are accepted if events of this kind come twice.",
    "swap": "The logs are accepted if events of this kind are swapped with the events that follow them.",
    "unseen": "The logs have no event of this kind.",
    "action": "No step of the accepted behaviours is a step of this action.",
    "guess": "TLC may guess steps of this action, so nothing checks whether, when or how the program took them.",
    "guard": "No event made TLC evaluate this part of a condition.",
    "step": "At an event of this kind, the module takes a step that the spec does not allow.",
    "override": "The configuration replaces this part of the spec, so steps were compared with the replacement.",
    "init": "The module begins in a state that the spec does not allow.",
}
"""The meaning of each sort of gap. A gap's name is its sort and its subject, such as `field Vote.term`."""


def read_waivers(files: Iterable[Path]) -> dict[str, str]:
    """Return the reason for each accepted gap, by a name in which `*` matches any text. Raises CannotCheck."""
    waivers: dict[str, str] = {}
    for file in files:
        try:
            waivers |= msgspec.convert(read_toml(file), dict[str, str])
        except msgspec.ValidationError as error:
            raise CannotCheck(f'{file}: {error}; write lines like "field *.time" = "the reason"') from None
    return waivers


@dataclass
class Findings:
    """The results of an audit so far.

    Attributes:
        gaps: An example or "" for each gap, by the gap's name.
        undecided: The reason why a gap could be neither shown nor ruled out, by the gap's name.
        notes: The limits of the audit.
        replays: The number of altered traces that were tried.
    """

    gaps: dict[str, str] = field(default_factory=dict)
    undecided: dict[str, str] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    replays: int = 0

    def add(self, sort: str, subjects: Iterable[str]) -> None:
        """Record a gap of one sort, such as "action", for each of the subjects."""
        self.gaps |= {f"{sort} {each}": "" for each in subjects}

    def add_actions(self, runs: Sequence[Mapping[str, bool | None]]) -> None:
        """Record the actions that were not taken, given `SpecScope.actions` of each run."""
        for name in runs[0]:
            taken = {each[name] for each in runs}
            if True in taken or f"unseen {name}" in self.gaps or f"guess {name}" in self.gaps:
                continue
            if None in taken:
                self.undecided[f"action {name}"] = "the replay does not show whether it was taken"
            else:
                self.add("action", [name])

    def check(self, waivers: Mapping[str, str]) -> Check:
        """Return a check with an anomaly for each gap, and a reason for each undecided one, unless it has a waiver."""
        matching = {
            name: [each for each in waivers if fnmatchcase(name, each.replace("[", "[[]"))]
            for name in (*self.gaps, *self.undecided)
        }
        anomalies = [
            Anomaly("gap", f'"{name}": {GAPS[name.partition(" ")[0]]} {example}'.rstrip())
            for name, example in self.gaps.items()
            if not matching[name]
        ]
        waived = sum(map(bool, matching.values()))
        notes = [f"{counted(waived, 'gap')} of the audit had a waiver"] if waived else []
        if unused := [each for each in waivers if not any(each in own for own in matching.values())]:
            notes.append(f"these waivers match no gap, and can be removed: {', '.join(unused)}")
        reasons = [f'"{name}" is undecided: {why}' for name, why in self.undecided.items() if not matching[name]]
        return Check(AUDIT, anomalies, reasons, PROMISE, self.replays, notes=[*self.notes, *notes])
