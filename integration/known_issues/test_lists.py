"""The defects of lists and streams that docs/known-issues.md describes. Each test states the right behaviour."""

import asyncio
from contextlib import closing, suppress

import pytest

from impl.origin.remote.client.http import HttpTransport
from impl.origin.remote.client.transport import HttpRequest, TransportError
from integration.origin.lists.listed_store import Store

pytestmark = pytest.mark.gate


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="Some lists read far more names than they return")
def test_the_first_page_of_an_untested_origin_costs_the_same_whatever_its_first_folder_holds() -> None:
    stores = [Store("lists_snapshots", (f"a/{key}" for key in range(count)), is_tested=False) for count in (10, 40)]
    for store in stores:
        store.page("", 2)
    assert len(stores[0].queries) == len(stores[1].queries)


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="Some streams may still consist of tiny pieces")
def test_an_origins_response_in_chunks_of_one_byte_is_given_up() -> None:
    chunks = 100_000

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n%b0\r\n\r\n" % (b"1\r\nx\r\n" * chunks))
        writer.close()

    async def accepted_chunks() -> int:
        transport, count = HttpTransport(), 0
        async with await asyncio.start_server(respond, "127.0.0.1", 0) as server:
            request = HttpRequest("GET", f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/", {}, b"")
            with closing(await transport.send(request)) as response, suppress(TransportError):
                while piece := await response.read():
                    count += len(piece)
            await transport.close()
        return count

    assert asyncio.run(accepted_chunks()) < chunks
