"""Event notifications yield the keys of one location, and requests to their queue are signed as SQS expects."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from impl.base.errors import InvalidArgument, OriginUnavailable
from impl.origin.definition.origin import AccessKey, Origin
from impl.origin.shared.events.notifications import RECORDS_MAX, changed_keys
from impl.origin.shared.events.sqs import EventQueue, Message
from impl.origin.tests.events import FORMATS, LOCATION, event


@pytest.mark.parametrize("name", FORMATS)
def test_each_format_yields_the_decoded_key_without_the_prefix(name: str) -> None:
    assert changed_keys(FORMATS[name], LOCATION) == ["a ü"]


def test_events_that_change_no_key_of_the_location_are_ignored() -> None:
    for document in (
        b'{"Service": "Amazon S3", "Event": "s3:TestEvent", "Bucket": "cloud"}',
        event("other", "p/k"),
        event("cloud", "k", "p/", "p/.amberio/probes/1", "p/" + "k" * 1023),
        event("cloud", "p/k", name="s3:ObjectAccessed:Head"),
    ):
        assert changed_keys(document, LOCATION) == []


def test_other_documents_are_refused() -> None:
    many, deep = event("cloud", *["k"] * (RECORDS_MAX + 1)), b'{"a":' + b"[" * 100_000
    for document in (b"", b"{}", b'{"Records": [{}]}', b'{"Message": "hello"}', b'{"Message": "\xff"}', many, deep):
        with pytest.raises(InvalidArgument):
            changed_keys(document, LOCATION)


def client_that_gets(document: bytes) -> Mock:
    origin = Origin("", LOCATION, event_queue_url="https://sqs.eu-west-3.amazonaws.com/1/q")
    send = AsyncMock(return_value=Mock(status=200, read=AsyncMock(side_effect=[document, b""])))
    return Mock(origin=origin, key=AccessKey("id", "secret"), clock=Mock(now_ms=lambda: 0), transport=Mock(send=send))


def test_a_poll_is_signed_for_the_region_of_the_queue() -> None:
    """Moto does not verify signatures."""
    asyncio.run(EventQueue(client := client_that_gets(b"{}")).receive())
    (sent,), signer = client.transport.send.call_args.args, SigV4Auth(Credentials("id", "secret"), "sqs", "eu-west-3")
    authorization = sent.headers.pop("authorization")
    request = AWSRequest(sent.method, sent.url, sent.headers, sent.body)
    request.context["timestamp"] = "19700101T000000Z"
    text = signer.string_to_sign(request, signer.canonical_request(request))
    assert authorization.endswith(signer.signature(text, request))


@pytest.mark.parametrize("document", [b"<html>", b'{"Failed": [{"Code": "AccessDenied"}]}'])
def test_a_status_of_200_does_not_hide_a_failure(document: bytes) -> None:
    with pytest.raises(OriginUnavailable):
        asyncio.run(EventQueue(client_that_gets(document)).delete([Message("handle")]))
