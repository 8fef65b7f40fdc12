"""The checks of a conformance report: one for each promise of S3, one for each application, and TLC's replay."""

import shlex
from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Final

from checker.support.terminal import one_line
from checker.systems.s3.calls import S3Exchange
from checker.systems.s3.model import S3Bucket
from checker.systems.s3.promises import PROMISES, Findings, Violation
from checker.verdict import Anomaly, Check, Status
from tracegen.clients.signatures import UNSIGNED_PAYLOAD
from tracegen.systems.s3 import wire
from tracegen.systems.s3.session import S3Target

_IMMUTABLE_FILES: Final = ("read-after-write", "whole-bodies", "exact-ranges", "atomic-uploads", "broken-connections")
_LISTS: Final = ("list-after-write", "paged-lists")
"""The guarantees about listings on which applications rely.

"sorted-lists" is omitted, because a store may break it only between directories, which the names of a log never show.
"""
_CREATE: Final = ("one-creator", "slow-bodies", "refused-without-effect")
_SWAP: Final = (
    "one-successor",
    "justified-refusals",
    "one-etag",
    "monotonic-reads",
    "linearizable-reads",
    "linearizable-conditions",
)

PROFILES: Final = {
    # Manifests and the log are numbered files, created with If-None-Match to fence other writers, and found by lists.
    # The garbage collector advances its boundary files with If-Match (its RFC 26).
    "slatedb": (*_IMMUTABLE_FILES, *_LISTS, *_CREATE, "one-successor", "justified-refusals"),
    # The catalog makes commits atomic. Files are written once, and found through manifests.
    "iceberg": _IMMUTABLE_FILES,
    # A commit creates the next file of _delta_log if it is absent; readers list the log.
    "delta": (*_IMMUTABLE_FILES, *_LISTS, *_CREATE),
    # A commit swaps the branch's reference with If-Match.
    "icechunk": (*_IMMUTABLE_FILES, *_LISTS, *_CREATE, *_SWAP),
    # Its "Blob Store Requirements for S3-Compatible Backends", with registers by conditional writes ("Path A").
    "elasticsearch": (
        *(*_IMMUTABLE_FILES, *_LISTS, *_CREATE, *_SWAP, "one-completion", "conditional-reads", "read-after-delete"),
        *("list-after-delete", "bulk-deletes", "whole-copies", "part-copies", "aborted-uploads"),
    ),
    # Blocks are immutable, found by lists, and deleted by one compactor.
    "thanos": (*_IMMUTABLE_FILES, *_LISTS, "read-after-delete", "list-after-delete"),
}
"""The S3 guarantees on which each application relies, as we read its documentation. This is not an endorsement."""
DURABILITY: Final = "durable-writes"
"""The name of the guarantee that acknowledged writes survive faults.

Every application needs it, but only a run with faults can observe it, so it counts only when it is broken.
"""


PROBE_VERSION: Final = 4
"""The version of the conformance test. Increase it when a change could give the same store another verdict."""
_NO_VERSIONS: Final = "no versions were seen; leave --bucket out, or name a bucket with versioning"
_UNOBSERVED: Final = {
    DURABILITY: "no fault was injected; see --break",
    "version-order": _NO_VERSIONS,
    "delete-markers": _NO_VERSIONS,
}


def conformance_checks(
    findings: Findings, replayed: Mapping[str, Status], target: S3Target, application: str | None = None
) -> list[Check]:
    """Return the checks of a conformance report: one for each S3 guarantee, each application, and any TLC replay.

    Args:
        findings: The guarantees that the history has shown to hold or to be broken.
        replayed: TLC's result for each folder (key prefix) of the history.
        target: The store, for the commands that reproduce a violation.
        application: The application whose check alone decides the verdict, or None to require every observed guarantee.
    """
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
    """Yield shell lines that repeat the calls of a violation, each with a comment before it.

    Line breaks and control characters from the store are neutralised, because in a shell they could start a command.
    """
    for call in violation.calls:
        yield one_line(f"# {call.client}, {call.invoke_us / 1e6:.4f} to {call.return_us / 1e6:.4f} s: {call}")
        yield one_line(curl_line(call, target))


def _application(name: str, promises: Mapping[str, Check], findings: Findings, is_required: bool) -> Check:
    """Return the check of whether a store gives the guarantees that an application needs.

    The check is refused if one is broken or not offered, and otherwise unchecked if one was not observed.
    """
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
    """Return the check for TLC's replay. It is only advisory, because the spec demands more than the guarantees do."""
    counts = Counter(replayed.values())
    refused = {folder for folder, status in replayed.items() if status == "refused"}
    unexplained = sorted(refused - findings.broken_folders)
    return Check(
        "tlc-replay",
        [Anomaly("refused-history", f"TLC refuses {folder}, which breaks no promise") for folder in unexplained],
        ["no folder could be replayed in time"] if counts["unchecked"] == len(replayed) else [],
        promise="The history of each folder is a behaviour of S3.tla.",
        observations=counts["accepted"] + counts["refused"],
        anomaly_counts={"refused-history": len(refused)},
        keys=dict(replayed),
        is_required=False,
    )


def curl_line(call: S3Exchange, target: S3Target) -> str:
    """Return a shell command that repeats a recorded call with curl.

    The command takes its credentials from environment variables, so that a report contains no secret.
    """
    url, _, bucket = call.url.rpartition("/")
    request, message = call.request, wire.encode(call.request, bucket, target.region)
    words = ["-I"] if message.method == "HEAD" else ["-i", "-X", message.method]
    words.append(url + message.target)
    for name, value in message.headers.items():
        words += ["-H", f"{name}: {value}"]
    source = ""
    if request.action in wire.SENDS_BODY:
        ((label, size_bytes),) = request.body
        source = f"yes {shlex.quote(label)} | head -c {size_bytes // 2 if request.delivery == 'cut' else size_bytes} | "
        pace = {
            "slow": ["--limit-rate", str(size_bytes // 2)],
            "cut": ["-H", f"content-length: {size_bytes}", "--max-time", "1"],
        }
        words += ["--data-binary", "@-", *pace.get(request.delivery, ())]
    elif message.body:
        words += ["--data-binary", message.body.decode()]
    elif message.method in ("PUT", "POST"):
        words += ["-H", "content-length: 0"]
    return f"{source}curl -s {shlex.join(words)}{_signing(target)}"


def _signing(target: S3Target) -> str:
    if target.credentials is None:
        return ""
    words = ["-H", f"x-amz-content-sha256: {UNSIGNED_PAYLOAD}", "--aws-sigv4", f"aws:amz:{target.region}:s3"]
    token = ' -H "x-amz-security-token: $AWS_SESSION_TOKEN"' if target.credentials.token else ""
    return f' {shlex.join(words)} -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY"{token}'
