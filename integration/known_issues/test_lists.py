"""The defects of lists and streams that docs/known-issues.md describes. Each test states the right behaviour."""

import asyncio
from contextlib import closing, suppress
from pathlib import Path

import pytest

from impl.origin.client.http import HttpTransport
from impl.origin.client.transport import HttpRequest, TransportError
from integration.origin.listed_store import Store
from integration.origin.real_stores import attach, filled, names, running_store
from integration.origin.snapshot_site import TTL_S, hold, page, play
from integration.support.cluster import Nodes, running
from integration.support.presets import ADMINISTERED
from tracegen.amberio.targets.incidents.site import IncidentSite

pytestmark = pytest.mark.gate


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="A late page of a long list can be older than the TTL")
def test_a_late_page_after_a_token_is_no_older_than_the_ttl(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> str:
        _, position = await page(site, (await page(site))[1])
        hold(site, "g")
        await asyncio.sleep(2 * TTL_S)
        return (await page(site, position))[0]

    assert play(tmp_path, "shared", script) == "ghi"


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="A late page can miss a write that the index has lost")
def test_a_late_page_shows_a_write_that_the_index_has_lost(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> str:
        await site.operator.reconfigure({"cache": {"size_bytes": 2**16}, "advanced": {"cache_generations_max": 10}})
        _, position = await page(site, (await page(site))[1])
        for key in ("g", *(f"z{number:03}" for number in range(300))):
            await site.client.must(200, "PUT", f"/photos/{key}", b"x")
        return (await page(site, position))[0]

    assert play(tmp_path, "shared", script, ttl_s=3600) == "ghi"


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="Some lists read far more names than they return")
def test_the_first_page_of_an_untested_origin_costs_the_same_whatever_its_first_folder_holds() -> None:
    stores = [Store("lists_snapshots", (f"a/{key}" for key in range(count)), is_tested=False) for count in (10, 40)]
    for store in stores:
        store.page("", 2)
    assert len(stores[0].queries) == len(stores[1].queries)


@pytest.mark.deep
@pytest.mark.xfail(strict=True, raises=AssertionError, reason="SeaweedFS cannot list some keys")
def test_an_object_that_seaweedfs_does_not_list_can_be_read_after_a_list(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    with (
        running_store("seaweedfs", tmp_path_factory.mktemp("s")) as store,
        running(Nodes(tmp_path_factory.mktemp("site"), 1, preset=ADMINISTERED)) as nodes,
    ):
        bucket = attach(nodes, filled(store, [key := "a.versions/k"]))
        names(bucket.clients[0])
        assert bucket.clients[0].get(key) == bucket.origin.get(f"site/{key}")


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
