"""Has TLC replay a bucket's logs against the application's own spec, which needs no instrumentation.

Each request that the store executed becomes a `Record` of an ordinary mapped log (checker/trace/logs.py). The manifest
must have a [log] section and `split_by = "schedule"`. See examples/apps/commit-log.
"""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from checker.errors import CannotCheck
from checker.systems.bucket.calls import calls_of
from checker.systems.bucket.log import BucketLog, Execute, Return
from checker.systems.bucket.replay import TLC_TIMEOUT_S
from checker.trace import manifest as manifests
from checker.trace.logs import load_logs
from checker.verdict import Check
from checker.verdict.scope import Scope
from checker.verify import UNCHECKED_FIELDS, Options, verify

PROTOCOL: Final = "protocol"
PROMISE: Final = "The application's requests follow its own specification."
REQUESTS_FILE: Final = "requests.ndjson"


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """An executed request, with the fields that a manifest can use.

    Attributes:
        event: The S3 operation. A DeleteObjects becomes a "DeleteObject" for each key that it deleted.
        path: The parts of the key between slashes. For example, `path.0` is "log" for the key "log/007.json".
        numbers: The decimal numbers in the key. For example, `numbers.0` is 7 for that key.
        status: The HTTP status of the store's reply.
        delivered: Whether the client received that reply.
        body: The short text that was written or read, decoded if it is JSON. Any other body is "".
        listed: The keys and common prefixes that a list returned.
    """

    schedule: int
    client: str
    event: str
    key: str
    path: list[str]
    numbers: list[int]
    source: str
    if_match: str
    if_none_match: str
    status: int
    delivered: bool
    etag: str
    body: Any
    listed: list[str]


def check_protocol(logs: Sequence[BucketLog], manifest: Path, directory: Path) -> tuple[list[Check], Scope]:
    """Replay logs against the spec of a manifest, and return a check for each log, in order, and their scope.

    Args:
        directory: The folder for the mapped log, to which refusals refer. It is created if necessary.

    Raises:
        CannotCheck: The manifest is invalid, or does not map one of the requests.
    """
    mapping = manifests.read(manifest)
    if mapping.log is None or mapping.split_by != "schedule":
        raise CannotCheck(f'{manifest}: to map the log of a bucket, add split_by = "schedule" and a [log] section')
    directory.mkdir(parents=True, exist_ok=True)
    file = directory / REQUESTS_FILE
    records = (record for number, log in enumerate(logs) for record in _records(number, log))
    file.write_bytes(msgspec.json.Encoder().encode_lines(records))
    traces = load_logs(file, mapping)
    events = Counter(traces.record(index)["schedule"] for index in range(len(traces)))
    verdict = verify(file, Options(manifest=manifest, jvms=1, timeout_s=TLC_TIMEOUT_S))
    reasons = verdict.reasons or ([] if verdict.replay.canary else ["TLC stopped at a violation in another schedule"])
    # The notes that are left out are about one batch's records.
    limits = [each for each in verdict.limits if each not in traces.notes and not each.startswith(UNCHECKED_FIELDS)]
    if traces.ignored:
        limits.append(f"the requests that the manifest ignores were not checked against {mapping.name}")
    checks = [
        Check(
            PROTOCOL,
            anomalies := [replace(each, key="") for each in verdict.anomalies if each.key == str(number)],
            [] if anomalies else reasons if events[number] else [f"no request is an event of {manifest}"],
            PROMISE,
            events[number],
            notes=limits,
        )
        for number in range(len(logs))
    ]
    return checks, verdict.scope


def _records(schedule: int, log: BucketLog) -> Iterator[Record]:
    calls = calls_of(log)
    for event in log.events:
        if not isinstance(event, Execute):
            continue
        call, reply = calls[event.call], event.reply
        request = call.request
        for key in (key for key in request.keys or (request.key,) if key not in call.reply.failed):
            yield Record(
                schedule=schedule,
                client=call.invoke.client,
                event="DeleteObject" if request.keys else request.operation,
                key=key,
                path=key.split("/"),
                numbers=[int(digits) for digits in re.findall("[0-9]+", key)],
                source=request.source,
                if_match=request.if_match,
                if_none_match=request.if_none_match,
                status=204 if request.keys and reply.is_ok else reply.status,
                delivered=isinstance(call.end, Return),
                etag=reply.etag,
                body=_decoded(request.body or reply.body),
                listed=[*dict(reply.entries), *reply.prefixes],
            )


def _decoded(body: str) -> object:
    try:
        return msgspec.json.decode(body)
    except (msgspec.DecodeError, RecursionError):
        return body
