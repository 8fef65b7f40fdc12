"""The certificate, as certificate.json has it. Other programs read it: within a schema, fields are only added."""

from collections import Counter
from collections.abc import Mapping
from typing import Final, Literal

import msgspec

from checker.history.s3.calls import Call
from checker.history.s3.findings import Findings, PromiseVerdict
from checker.history.s3.promises import PROMISES
from checker.history.s3.replay import Replayed
from checker.scope import Release
from checker.terminal import printable
from tracegen.systems.s3.curl import curl_line, describe_reply, describe_request
from tracegen.systems.s3.profiles import DURABILITY, PROFILES
from tracegen.systems.s3.session import Target

SCHEMA: Final = 2
PROBE_VERSION: Final = 3
"""Raise it when requests or checks change so that the same store may get another verdict."""
_NO_VERSIONS: Final = "no versions were seen; leave --bucket out, or name a bucket with versioning"
_UNOBSERVED: Final = {
    DURABILITY: "no fault was injected; see --break",
    "version-order": _NO_VERSIONS,
    "delete-markers": _NO_VERSIONS,
}


class Identity(msgspec.Struct, frozen=True):
    """What was tested. `servers` are the values of its Server header."""

    urls: tuple[str, ...]
    bucket: str
    region: str
    servers: tuple[str, ...]


class Evidence(msgspec.Struct, frozen=True):
    """One request of a witness. `id` is that in the history; times count from the start of the run."""

    id: int
    client: str
    invoke_us: int
    return_us: int
    request: str
    reply: str
    curl: str


class Finding(msgspec.Struct, frozen=True, kw_only=True):
    """The verdict on a promise. `refused_by_tlc`: TLC, too, refuses the history that the witness is taken from."""

    verdict: PromiseVerdict
    statement: str
    theorem: str
    observations: int
    violations: int
    reason: str
    witness: tuple[Evidence, ...]
    refused_by_tlc: bool


class Fit(msgspec.Struct, frozen=True):
    """Unsafe if a promise that the application needs is broken or not offered; else unknown if one was not observed."""

    verdict: Literal["safe", "unsafe", "unknown"]
    lacks: tuple[str, ...]
    unobserved: tuple[str, ...]


class Replay(msgspec.Struct, frozen=True):
    """How many folders TLC judged how. `unexplained` are those that it refuses although they break no promise."""

    accepted: int
    refused: int
    skipped: int
    unexplained: tuple[str, ...]
    tlc: Release


class Certificate(msgspec.Struct, frozen=True, kw_only=True):
    """docs/verify/s3-conformance.md describes the fields."""

    schema: int = SCHEMA
    probe_version: int = PROBE_VERSION
    endpoint: Identity
    started: str
    seconds: float
    seed: int
    clients: int
    requests: int
    unanswered: int
    faults: tuple[str, ...]
    promises: dict[str, Finding]
    profiles: dict[str, Fit]
    replay: Replay | None
    left_behind: tuple[str, ...]
    run: str

    @property
    def broken(self) -> dict[str, Finding]:
        return {name: finding for name, finding in self.promises.items() if finding.verdict == "broken"}

    def exit_code(self, application: str | None) -> int:
        """1 if a promise is broken, or the application is unsafe; else 2 if that is unknown or something is left."""
        fit = self.profiles[application].verdict if application else "unsafe" if self.broken else "safe"
        return 1 if fit == "unsafe" else 2 if fit == "unknown" or self.left_behind else 0


def findings_of(findings: Findings, replayed: Mapping[str, Replayed], target: Target) -> dict[str, Finding]:
    """The finding for every promise."""
    every = {}
    for name, promise in PROMISES.items():
        verdict, reason = findings.verdict(name)
        if verdict == "not observable" and not reason:
            reason = _UNOBSERVED.get(name, "no reply put it to the test")
        calls = findings.smallest[name].calls if verdict == "broken" else ()
        every[name] = Finding(
            verdict=verdict,
            statement=promise.statement,
            theorem=promise.theorem,
            observations=findings.held[name] + findings.broken[name],
            violations=findings.broken[name],
            reason=printable(reason),
            witness=tuple(_evidence(call, target) for call in calls),
            refused_by_tlc=bool(calls) and replayed.get(calls[0].folder) == "refused",
        )
    return every


def _evidence(call: Call, target: Target) -> Evidence:
    texts = describe_request(call), describe_reply(call), curl_line(call, target)
    # These are pasted into shells, where a line break or a control character from the store could start a command.
    lines = (printable(text).replace("\n", " ") for text in texts)
    return Evidence(call.id, call.client, call.invoke_us, call.return_us, *lines)


def profiles_of(promises: Mapping[str, Finding]) -> dict[str, Fit]:
    """Whether each application has what it needs."""
    fits = {}
    for application, needed in PROFILES.items():
        lacks = tuple(name for name in (*needed, DURABILITY) if promises[name].verdict in ("broken", "not offered"))
        unobserved = tuple(name for name in needed if promises[name].verdict == "not observable")
        fits[application] = Fit("unsafe" if lacks else "unknown" if unobserved else "safe", lacks, unobserved)
    return fits


def summarize_replay(replayed: Mapping[str, Replayed], findings: Findings, tlc: Release) -> Replay:
    """Compare TLC's verdicts with the findings."""
    counts = Counter(replayed.values())
    unexplained = {folder for folder, verdict in replayed.items() if verdict == "refused"} - findings.broken_folders
    return Replay(counts["accepted"], counts["refused"], counts["skipped"], tuple(sorted(unexplained)), tlc)
