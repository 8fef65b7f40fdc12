"""The file of known findings, which lets a project gate its merges before it has fixed every bug.

An anomaly that matches an entry is counted and shown, but does not refuse its run. See docs/verify/search.md.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from checker.errors import CannotCheck
from checker.operations import Fault
from checker.support.text import read_toml
from checker.verdict import TRACE, Anomaly, Check, KnownAnomalies, Verdict, run_check
from checker.verdict.identity import Identity

HIDES_OTHERS: Final = "a known anomaly may hide another bug with the same symptom, or a later anomaly of the same key"


class KnownFinding(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An entry `[[finding]]` of the file. It has either `action` and `conjunct`, or `anomaly` and `fault`.

    Attributes:
        reason: Why the finding is tolerated, such as a link to its issue.
        action, conjunct, anomaly: The finding's `Identity`.
        fault: The kind of fault that the finding needs, or several kinds of which it needs one. An entry for an action
            may have this, too.
    """

    reason: str
    action: str = ""
    conjunct: str = ""
    anomaly: str = ""
    fault: str | tuple[str, ...] = ()

    def __post_init__(self) -> None:
        if not self.reason.strip():
            raise ValueError("`reason` is empty; say why the finding is tolerated")
        if not bool(self.action) == bool(self.conjunct.strip()) != bool(self.anomaly):
            raise ValueError("give either `action` and `conjunct`, or `anomaly` and `fault`")
        if self.anomaly and not self.fault_kinds:
            raise ValueError(f'this would excuse every {self.anomaly}; name the fault that it needs, as fault = "kill"')

    @property
    def identity(self) -> Identity:
        return Identity(self.action, " ".join(self.conjunct.split()), self.anomaly)

    @property
    def fault_kinds(self) -> set[str]:
        return {*([self.fault] if isinstance(self.fault, str) else self.fault)} - {""}

    def matches(self, anomaly: Anomaly, faults: Sequence[Fault]) -> bool:
        """Return whether an anomaly is this finding, in a run with these faults.

        The entry's fault must have taken effect, and must have begun before the anomaly's last operation returned.
        For a failure to recover, it must not be a fault after which the system has served and had further faults.
        """
        ends_us = (each.return_us for each in anomaly.witness if each.return_us is not None)
        seen_us = max(ends_us, default=math.inf)
        earlier = [each for each in faults if each.took_effect and each.start_us <= seen_us]
        last_end_us = max((each.end_us or math.inf for each in faults), default=0)
        earlier = [each for each in earlier if (each.end_us or math.inf) >= min(anomaly.since_us, last_end_us)]
        has_fault = any(self.fault_kinds & {each.kind or each.name, each.preset} for each in earlier)
        return anomaly.identity == self.identity and (has_fault or not self.fault_kinds)


class _File(msgspec.Struct, forbid_unknown_fields=True):
    finding: tuple[KnownFinding, ...] = ()


def read_known(file: Path | None) -> tuple[KnownFinding, ...]:
    """Return the entries of a file of known findings, or none if `file` is None.

    Raises:
        CannotCheck: The file is unreadable or invalid.
    """
    if file is None:
        return ()
    try:
        return msgspec.convert(read_toml(file), _File).finding
    except msgspec.ValidationError as error:
        raise CannotCheck(f"{file}: {error}; docs/verify/search.md describes the file of known findings") from None


def tolerating(verdict: Verdict, entries: Sequence[KnownFinding], faults: Sequence[Fault]) -> Verdict:
    """Return a verdict in which the anomalies that match an entry have moved to `Check.known`.

    `faults` are the faults of the run. The status is computed again from what is left.
    """
    checks = [_tolerating(check, entries, faults) if entries else check for check in verdict.checks]
    verdict = replace(verdict, checks=checks)
    if verdict.check(TRACE).known and verdict.required_actions:
        names = ", ".join(verdict.required_actions)
        reason = f"a known finding ended the replay, so it is not known whether the run took the required {names}"
        return verdict.extended(run_check((), [reason]))
    return verdict


def _tolerating(check: Check, entries: Sequence[KnownFinding], faults: Sequence[Fault]) -> Check:
    matched = defaultdict[KnownFinding | None, list[Anomaly]](list)
    for anomaly in check.anomalies:
        matched[next((entry for entry in entries if entry.matches(anomaly, faults)), None)].append(anomaly)
    new, known = matched.pop(None, []), []
    # A check lists only the first anomalies of each name. The others are known only if all listed ones are.
    unlisted = Counter(check.anomaly_counts) - Counter(each.name for each in check.anomalies)
    new_counts = Counter(each.name for each in new)
    for entry, anomalies in matched.items():
        assert entry is not None
        count = len(anomalies) + (0 if entry.anomaly in new_counts else unlisted.pop(entry.anomaly, 0))
        unchecked = sum(each.event.unchecked_events for each in anomalies if each.event)
        known.append(KnownAnomalies(entry.identity, entry.reason, count, unchecked, anomalies[0]))
    notes = [HIDES_OTHERS] if any(each.identity.anomaly for each in known) else []
    return replace(check, anomalies=new, anomaly_counts=new_counts + unlisted, known=known, notes=check.notes + notes)
