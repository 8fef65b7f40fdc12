"""The checks of a conformance report: one for each promise of S3, one for each application, and TLC's replay."""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Final

from checker.history.s3.model import S3Bucket
from checker.history.s3.promises import PROMISES, Findings, Violation
from checker.terminal import one_line
from checker.verdict import Anomaly, Check, Status
from tracegen.systems.s3.curl import curl_line
from tracegen.systems.s3.profiles import DURABILITY, PROFILES
from tracegen.systems.s3.session import S3Target

PROBE_VERSION: Final = 3
"""Raise it when requests or checks change so that the same store may get another verdict."""
_NO_VERSIONS: Final = "no versions were seen; leave --bucket out, or name a bucket with versioning"
_UNOBSERVED: Final = {
    DURABILITY: "no fault was injected; see --break",
    "version-order": _NO_VERSIONS,
    "delete-markers": _NO_VERSIONS,
}


def conformance_checks(
    findings: Findings, replayed: Mapping[str, Status], target: S3Target, application: str | None = None
) -> list[Check]:
    """`replayed` is TLC's result for each folder. Required are the promises that were observed, or `application`."""
    promises = {name: _promise(name, findings, replayed, target, application is None) for name in PROMISES}
    applications = [_application(name, promises, findings, name == application) for name in PROFILES]
    return [*promises.values(), *applications, *([_replay(replayed, findings)] if replayed else [])]


def _promise(name: str, findings: Findings, replayed: Mapping[str, Status], target: S3Target, decides: bool) -> Check:
    anomalies, reasons = [], []
    if violation := findings.smallest.get(name):
        text = f"{one_line(violation.reason)}\nTheorem {PROMISES[name].theorem}."
        if replayed.get(violation.calls[0].folder) == "refused":
            text += " TLC refuses the history of this folder, too."
        witness = tuple(call.as_operation() for call in violation.calls)
        anomalies.append(Anomaly(name, text, witness, script=tuple(_script(violation, target))))
    elif name in findings.not_offered:
        reasons.append(f"not offered: {one_line(findings.not_offered[name])}")
    elif name in findings.undecided or not findings.held[name]:
        why = findings.undecided.get(name) or _UNOBSERVED.get(name, "no reply put it to the test")
        reasons.append(f"not observable: {one_line(why)}")
    return Check(
        name,
        anomalies,
        reasons,
        promise=PROMISES[name].statement,
        observations=findings.held[name] + findings.broken[name],
        anomaly_counts={name: findings.broken[name]},
        is_required=decides and not reasons,
        model=S3Bucket.name,
    )


def _script(violation: Violation, target: S3Target) -> Iterator[str]:
    """It is pasted into shells, where a line break or a control character from the store could start a command."""
    for call in violation.calls:
        yield one_line(f"# {call.client}, {call.invoke_us / 1e6:.4f} to {call.return_us / 1e6:.4f} s: {call}")
        yield one_line(curl_line(call, target))


def _application(name: str, promises: Mapping[str, Check], findings: Findings, is_required: bool) -> Check:
    """Refused if a promise that it needs is broken or not offered; else unchecked if one was not observed."""
    lacks = [each for each in (*PROFILES[name], DURABILITY) if promises[each].anomalies or each in findings.not_offered]
    unobserved = [each for each in PROFILES[name] if promises[each].reasons and each not in lacks]
    return Check(
        name,
        [Anomaly("unsafe", f"{name} lacks {', '.join(lacks)}")] if lacks else [],
        [f"could not observe {', '.join(unobserved)}"] if unobserved else [],
        promise="The promises that this application relies on were seen to hold. That is evidence, not proof.",
        is_required=is_required,
    )


def _replay(replayed: Mapping[str, Status], findings: Findings) -> Check:
    """A second opinion, which decides nothing: the spec demands more than the promises do."""
    counts = Counter(replayed.values())
    refused = {folder for folder, status in replayed.items() if status == "refused"}
    unexplained = sorted(refused - findings.broken_folders)
    return Check(
        "tlc-replay",
        [Anomaly("refused-history", f"TLC refuses {folder}, which breaks no promise") for folder in unexplained],
        ["no folder could be replayed"] if counts["unchecked"] == len(replayed) else [],
        promise="The history of each folder is a behaviour of S3.tla.",
        observations=counts["accepted"] + counts["refused"],
        anomaly_counts={"refused-history": len(refused)},
        keys=dict(replayed),
        is_required=False,
    )
