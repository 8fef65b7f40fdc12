"""A store that breaks a promise for only one kind of request is caught by a fixed sequence, without luck."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import closing
from typing import Final

import pytest

from checker.systems.s3.model import check_calls
from checker.systems.s3.promises import Findings
from tracegen.clients import http
from tracegen.systems.s3 import probes
from tracegen.systems.s3.session import S3Session, S3Target
from tracegen.systems.s3.tests.small_s3 import Bucket, Message, Response
from tracegen.systems.s3.tests.small_s3_server import serving

Probe = Callable[[S3Session], Awaitable[None]]
Bug = Callable[[Bucket, Message], Response]


def ignoring(name: str, *, on: str) -> Bug:
    """Ignore a header or a query parameter on requests that have a certain method, header or query parameter."""

    def handle(bucket: Bucket, message: Message) -> Response:
        if on in (message.method, *message.headers, *message.query):
            message.headers.pop(name, None)
            message.query.pop(name, None)
        return bucket.handle(message)

    return handle


def copying_only_bytes(bucket: Bucket, message: Message) -> Response:
    response = bucket.handle(message)
    if "x-amz-copy-source" in message.headers and not message.query:
        bucket.versions[message.key][-1].headers.clear()
    return response


def decoding_keys_in_xml_as_forms(bucket: Bucket, message: Message) -> Response:
    if "delete" not in message.query:
        return bucket.handle(message)
    bucket.handle(message._replace(body=message.body.replace(b"+", b" ")))
    return Bucket().handle(message)


def storing_before_verifying(bucket: Bucket, message: Message) -> Response:
    if "content-md5" in message.headers:
        bucket.handle(message._replace(headers={}))
    return bucket.handle(message)


def caching_reads_until_a_plain_put() -> Bug:
    cache: dict[str, Response] = {}

    def handle(bucket: Bucket, message: Message) -> Response:
        if message.method == "PUT" and message.body:
            cache.pop(message.key, None)
        response = bucket.handle(message)
        return cache.setdefault(message.key, response) if message.method == "GET" and message.key else response

    return handle


BUGS: Final[dict[str, tuple[Probe, Bug, str]]] = {
    "if-match-on-range": (probes.reads, ignoring("if-match", on="range"), "conditional-reads"),
    "if-match-on-head": (probes.reads, ignoring("if-match", on="HEAD"), "conditional-reads"),
    "version-on-range": (probes.versions, ignoring("versionId", on="range"), "version-order"),
    "version-on-head": (probes.versions, ignoring("versionId", on="HEAD"), "version-order"),
    "metadata-of-upload": (probes.completed_upload, ignoring("x-amz-meta-note", on="uploads"), "kept-metadata"),
    "metadata-of-copy": (probes.copies, copying_only_bytes, "kept-metadata"),
    "md5-of-part": (probes.corrupt_parts, ignoring("content-md5", on="partNumber"), "content-md5"),
    "refused-part": (probes.corrupt_parts, storing_before_verifying, "refused-without-effect"),
    "name-in-bulk-delete": (probes.bulk_delete, decoding_keys_in_xml_as_forms, "bulk-deletes"),
    "cache-after-bulk-delete": (probes.bulk_delete, caching_reads_until_a_plain_put(), "bulk-deletes"),
    "cache-after-copy": (probes.copies, caching_reads_until_a_plain_put(), "read-after-write"),
}


def broken_promises(probe: Probe, handle: Bug) -> set[str]:
    async def send(session: S3Session) -> None:
        with closing(session):
            await probe(session)

    with serving() as server:
        server.bucket.is_versioned = probe is probes.versions
        server.trouble = lambda _, message: handle(server.bucket, message)
        session = S3Session(S3Target((server.url,), "b"), clients=2)
        asyncio.run(send(session))
    findings = Findings()
    check_calls(session.calls, findings)
    return set(findings.smallest)


@pytest.mark.parametrize("name", BUGS)
def test_a_bug_in_one_kind_of_request_breaks_its_promise(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http, "PAUSE_S", 0)
    probe, bug, promise = BUGS[name]
    assert broken_promises(probe, Bucket.handle) == set()
    assert promise in broken_promises(probe, bug)
