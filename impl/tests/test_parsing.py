"""Large documents do not block the event loop."""

import asyncio
import threading
from functools import partial

import pytest

from impl.api.s3.wire import xml
from impl.api.s3.wire.requests import CompleteMultipartUpload
from impl.base.request_scope import INLINE_PARSE_BYTES_MAX, DocumentBudget, parsed, request_scope
from impl.base.requester import is_account
from impl.base.s3_errors import MalformedXML

complete_multipart_upload = partial(xml.read, kind=CompleteMultipartUpload)


def thread_that_parses(document: bytes) -> int:
    return asyncio.run(parsed(document, lambda _: threading.get_ident()))


def test_a_small_document_is_parsed_at_once() -> None:
    assert thread_that_parses(bytes(INLINE_PARSE_BYTES_MAX)) == threading.get_ident()


def test_a_large_document_is_parsed_off_the_event_loop_always_on_the_same_thread() -> None:
    threads = {thread_that_parses(bytes(INLINE_PARSE_BYTES_MAX + size)) for size in (1, 2, 3)}
    assert len(threads) == 1 and threading.get_ident() not in threads


def test_parse_errors_are_reported_alike_in_large_and_small_documents() -> None:
    for size in (1, INLINE_PARSE_BYTES_MAX + 1):
        with pytest.raises(MalformedXML):
            asyncio.run(parsed(b"<" * size, complete_multipart_upload))


def test_an_account_waits_for_at_most_one_document_of_another() -> None:
    async def check() -> None:
        budget, all_sent = DocumentBudget(2**30, wait_s=60), threading.Event()

        async def request(account: str) -> None:
            is_account(account)
            with request_scope(budget):
                await parsed(bytes(INLINE_PARSE_BYTES_MAX + 1), lambda _: order.extend(account * all_sent.wait(60)))

        requests = asyncio.gather(*map(request, "aaab"))
        await asyncio.sleep(0)
        all_sent.set()
        await requests

    order: list[str] = []
    asyncio.run(check())
    assert "".join(order) == "abaa"


@pytest.mark.parametrize(
    ("document", "reason"),
    [
        (b'<a xmlns="%s"/>' % (b"n" * 1000), "namespace"),
        (b"<a>%s</a>" % b"".join(b"<e%d/>" % n for n in range(999)), "names"),
    ],
    ids=["namespace", "names"],
)
def test_xml_whose_names_would_multiply_is_refused(document: bytes, reason: str) -> None:
    with pytest.raises(MalformedXML, match=reason):
        complete_multipart_upload(document)
