"""What is special to the log in etcd: competing writers, lost and late requests, its limits, and its loss."""

import asyncio
import base64
import contextlib
import random
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from aiohttp import web
from msgspec.structs import asdict, replace

from impl.base.environment import RealClock
from impl.base.errors import ConfigError, OutcomeUnknown
from impl.components.logtier.errors import LogGap, LogUnavailable
from impl.components.logtier.hot.files import RealFiles
from impl.components.logtier.log.etcd import EtcdLog
from impl.components.logtier.log.file import FileLog
from impl.components.logtier.log.interface import BLIND, CONFLICT, AppendRequest, OrderedLog
from impl.components.logtier.settings import LogEtcdSettings
from impl.config.cluster import EtcdSettings
from impl.config.schema import KIB, MIB
from integration.support.registries import PASSWORD, USER, ask_etcd, etcd_server, lock_etcd
from integration.support.tls import certificate
from tracegen.backends.spawning import free_ports

pytestmark = pytest.mark.gate

BYTES_MAX = 2**30
Forward = Callable[[], Awaitable[bytes]]


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdSettings]:
    with etcd_server(tmp_path_factory.mktemp("etcd")) as settings:
        yield settings


@pytest.fixture
def etcd(shared: EtcdSettings) -> EtcdSettings:
    ask_etcd(shared.endpoints[0], "kv/deleterange", key=b"/", range_end=b"0")
    return shared


def keys(etcd: EtcdSettings) -> list[bytes]:
    found = ask_etcd(etcd.endpoints[0], "kv/range", key=b"/", range_end=b"0", keys_only=True)
    return [base64.b64decode(each["key"]) for each in found["kvs"]]


@contextlib.asynccontextmanager
async def opened(etcd: EtcdSettings, timeout_s: float = 60, **more: Any) -> AsyncIterator[EtcdLog]:
    log = EtcdLog(LogEtcdSettings(**asdict(etcd) | more), "test", timeout_s, RealClock())
    try:
        yield log
    finally:
        await log.close()


@contextlib.asynccontextmanager
async def meddling(
    etcd: EtcdSettings, marker: bytes, meddle: Callable[[Forward], Awaitable[object]], then_stops: bool = False
) -> AsyncIterator[str]:
    """Run a proxy for an etcd member, and yield its URL.

    If a request's body contains `marker`, the proxy calls `meddle` with a function that forwards the request, and then
    drops the connection without a response. Other requests pass through. If `then_stops` is true, the proxy refuses
    all connections afterwards.
    """

    async def handle(request: web.Request) -> web.Response:
        body = await request.read()

        async def forward() -> bytes:
            async with aiohttp.request("POST", etcd.endpoints[0] + request.path, data=body) as response:
                return await response.read()

        if marker not in body:
            return web.Response(body=await forward())
        await meddle(forward)
        if then_stops:
            await site.stop()
        assert request.transport is not None
        request.transport.abort()
        return web.Response()

    application, (port,) = web.Application(client_max_size=4 * MIB), free_ports(1)
    application.router.add_post("/{target:.*}", handle)
    await (runner := web.AppRunner(application, shutdown_timeout=0.1)).setup()
    site = web.TCPSite(runner, "127.0.0.1", port)
    try:
        await site.start()
        yield f"http://127.0.0.1:{port}"
    finally:
        await runner.cleanup()


COMMIT = b'"failure":[{'
"""A byte string that occurs only in the etcd transactions that change the log's state."""


def blind(token: int, size_bytes: int = 10) -> list[AppendRequest]:
    return [AppendRequest(token, 0, BLIND, random.randbytes(size_bytes))]


async def entries(log: OrderedLog, after: int = 0) -> list[tuple[int, bytes]]:
    found: list[tuple[int, bytes]] = []
    while page := (await log.fetch(after + len(found), MIB)).entries:
        found += page
    return found


async def trim_all(log: OrderedLog) -> None:
    await log.trim((await log.release(2**60)).lwm)


@pytest.mark.deep
@pytest.mark.parametrize("seed", [0, 1, 2])
def test_clients_of_etcd_answer_any_calls_as_the_file_log_does(etcd: EtcdSettings, tmp_path: Path, seed: int) -> None:
    rng, model = random.Random(seed), FileLog(RealFiles(tmp_path), RealClock())

    def proposal(last: int) -> AppendRequest:
        read_at = rng.choice((BLIND, last, last, rng.randint(0, last + 1)))
        return AppendRequest(rng.getrandbits(63), rng.randrange(40), read_at, rng.randbytes(rng.choice((0, 9, 30_000))))

    async def scenario() -> None:
        async with opened(etcd) as one, opened(etcd) as other:
            for step in range(120):
                log, last = rng.choice((one, other)), (await model.fetch(0, 0)).marks.last
                proposals, seq = [proposal(last) for _ in range(rng.randint(1, 6))], rng.randint(0, last + 1)
                assert await log.append(proposals, BYTES_MAX) == await model.append(proposals, BYTES_MAX)
                assert await log.fetch(seq, 0) == await model.fetch(seq, 0)
                if step % 20 == 19 and step > 50:
                    assert await log.release(seq) == await model.release(seq)
                    assert (marks := await log.trim(last)) == await model.trim(last)
                    assert await entries(log, marks.trimmed) == await entries(model, marks.trimmed)
            await trim_all(one)
        await model.close()

    asyncio.run(scenario())
    assert keys(etcd) == [b"/test/log/state"]


def test_competing_writers_get_dense_numbers_and_one_wins_each_conflict(etcd: EtcdSettings) -> None:
    tokens: dict[int, int] = {}

    async def write(number: int) -> None:
        async with opened(etcd) as log:
            for token in range(100 * number, 100 * number + 10):
                seq = CONFLICT
                while seq == CONFLICT:
                    last = (await log.fetch(0, 0)).marks.last
                    (seq,) = await log.append([AppendRequest(token, 7, last, b"x")], BYTES_MAX)
                assert seq == last + 1, "all have one stripe"
                tokens[seq] = token

    async def scenario() -> None:
        await asyncio.gather(*map(write, range(3)))
        async with opened(etcd) as log:
            assert dict(enumerate((token for token, _ in await entries(log)), 1)) == tokens

    asyncio.run(scenario())


@pytest.mark.deep
def test_an_append_may_exceed_etcds_limits_on_bytes_and_operations(etcd: EtcdSettings) -> None:
    proposals = [*blind(0, 5 * MIB), *(AppendRequest(token, token, 0, b"x") for token in range(1, 1000))]

    async def scenario() -> None:
        async with opened(etcd) as log:
            assert await log.append(proposals, BYTES_MAX) == list(range(1, 1001))
            assert await entries(log) == [(each.token, each.payload) for each in proposals]
            await log.trim((await log.release(500)).lwm)
            assert await entries(log, 500) == [(each.token, each.payload) for each in proposals[500:]]

    asyncio.run(scenario())


@pytest.mark.deep
@pytest.mark.parametrize("arrives", ["before the retry", "after the retry"])
@pytest.mark.parametrize("has_rival", [False, True], ids=["alone", "with a rival"])
def test_an_append_without_a_response_is_in_the_log_once(etcd: EtcdSettings, arrives: str, has_rival: bool) -> None:
    late: list[Forward] = []

    async def scenario() -> None:
        async def meddle(forward: Forward) -> None:
            await forward() if arrives == "before the retry" else late.append(forward)
            if has_rival:
                await rival.append(blind(2), BYTES_MAX)

        async with opened(etcd) as rival, meddling(etcd, COMMIT, meddle) as member:
            async with opened(etcd, endpoints=(member, *etcd.endpoints)) as log:
                (seq,) = await log.append(blind(1), BYTES_MAX)
            for forward in late:
                await forward()
            found = [token for token, _ in await entries(rival)]
            assert (found.count(1), found.index(1) + 1, len(found)) == (1, seq, 1 + has_rival)

    asyncio.run(scenario())


@pytest.mark.parametrize("then", ["no member answers", "it is trimmed"])
def test_an_append_that_cannot_be_traced_has_an_unknown_outcome(etcd: EtcdSettings, then: str) -> None:
    async def scenario() -> None:
        async def meddle(forward: Forward) -> None:
            await forward()
            await trim_all(rival)

        async with opened(etcd) as rival, meddling(etcd, COMMIT, meddle, then_stops=True) as member:
            endpoints = (member,) if then == "no member answers" else (member, *etcd.endpoints)
            async with opened(etcd, endpoints=endpoints) as log:
                with pytest.raises(OutcomeUnknown):
                    await log.append(blind(1), BYTES_MAX)
            assert (await rival.fetch(0, 0)).marks.last == 1

    asyncio.run(scenario())


def test_a_body_that_is_swept_before_its_append_is_uploaded_again(etcd: EtcdSettings) -> None:
    (large,) = blind(1, 100 * KIB)

    async def scenario() -> None:
        async def meddle(forward: Forward) -> None:
            if not (await rival.fetch(0, 0)).marks.last:
                await rival.append(blind(2), BYTES_MAX)
                await trim_all(rival)
                assert keys(etcd) == [b"/test/log/state"]
            raise web.HTTPOk(text=(await forward()).decode())

        async with opened(etcd) as rival, meddling(etcd, COMMIT, meddle) as member:
            async with opened(etcd, endpoints=(member,)) as log:
                assert await log.append([large], BYTES_MAX) == [2]
            assert await entries(rival, 1) == [(1, large.payload)]

    asyncio.run(scenario())


@pytest.mark.deep
def test_requests_and_watches_fail_over_from_a_silent_etcd_member(etcd: EtcdSettings) -> None:
    async def scenario() -> None:
        async with (
            meddling(etcd, b"", lambda _: asyncio.Event().wait()) as silent,
            opened(etcd, 4, endpoints=(silent, *etcd.endpoints)) as log,
            opened(etcd) as writer,
        ):
            await log.wait(0, 0.01)
            assert (await log.fetch(0, 0)).marks.last == 0
            log._client._timeout_s = 60  # or one slow read would send the client back to the silent member
            for seq in (1, 2):
                waiting = asyncio.create_task(log.wait(seq - 1, 600))
                await writer.append(blind(seq), BYTES_MAX)
                await asyncio.wait_for(waiting, 60)

    asyncio.run(scenario())


@pytest.mark.deep
@pytest.mark.parametrize("loss", ["emptied", "rolled back", "rolled back and written again"])
def test_a_client_refuses_an_etcd_that_has_lost_what_it_acknowledged(tmp_path: Path, loss: str) -> None:
    ports = free_ports(2)

    async def scenario() -> None:
        async with opened(EtcdSettings((f"http://127.0.0.1:{ports[0]}",))) as log:
            with etcd_server(tmp_path, ports=ports):
                await log.append(blind(1), BYTES_MAX)
                shutil.copytree(tmp_path / "etcd", tmp_path / "copy")
                await log.append(blind(2), BYTES_MAX)
            shutil.rmtree(tmp_path / "etcd")
            if loss != "emptied":
                (tmp_path / "copy").rename(tmp_path / "etcd")
            with etcd_server(tmp_path, ports=ports) as etcd:
                async with opened(etcd) as newcomer:
                    for token in (3, 4) if loss.endswith("again") else ():
                        await newcomer.append(blind(token), BYTES_MAX)
                for call in (log.append(blind(5), BYTES_MAX), log.fetch(0, 0), log.elect("a", 1)):
                    with pytest.raises(LogGap, match="has lost entry 2"):
                        await call

    asyncio.run(scenario())


@pytest.mark.parametrize("damage", ["kv/deleterange", "kv/put"])
@pytest.mark.parametrize("kind", [b"batches", b"chunks"])
def test_a_key_that_is_missing_or_corrupt_is_reported(etcd: EtcdSettings, kind: bytes, damage: str) -> None:
    async def scenario() -> None:
        async with opened(etcd) as log:
            for token in range(3):
                await log.append(blind(token, 100 * KIB), BYTES_MAX)
            key = [each for each in keys(etcd) if kind in each][1]
            ask_etcd(etcd.endpoints[0], damage, key=key, **({"value": b"something else"} if damage == "kv/put" else {}))
            with pytest.raises(LogGap, match=r"lacks|corrupt"):
                await entries(log)

    asyncio.run(scenario())


def test_a_full_etcd_is_reported_and_compacted_only_by_a_node_allowed_to_maintain_it(tmp_path: Path) -> None:
    async def scenario(etcd: EtcdSettings) -> None:
        async with opened(etcd) as log, opened(etcd, maintain=True) as maintainer:
            with pytest.raises((LogUnavailable, OutcomeUnknown), match=r"space quota; run `etcdctl compact`"):
                for token in range(100):
                    await log.append(blind(token, 300 * KIB), BYTES_MAX)
                    await trim_all(log)
            with pytest.raises(OutcomeUnknown, match="space quota"):
                await log.elect("a", 60)
            assert ask_etcd(etcd.endpoints[0], "kv/range", key=b"/", revision=2), "the history is still there"
            assert await maintainer.elect("a", 60)
            for token in range(30):
                await log.append(blind(token, 300 * KIB), BYTES_MAX)
                await trim_all(maintainer)

    with etcd_server(tmp_path, f"--quota-backend-bytes={4 * MIB}") as etcd:
        asyncio.run(scenario(etcd))


def test_a_password_is_checked_and_an_expired_token_is_renewed(tmp_path: Path) -> None:
    async def scenario(etcd: EtcdSettings) -> None:
        async with opened(etcd, username=USER, password=PASSWORD) as log:
            assert await log.append(blind(1), BYTES_MAX) == [1]
            log._client._token = "expired.1"
            assert await log.append(blind(2), BYTES_MAX) == [2]
        async with opened(etcd, username=USER, password="guessed") as log:
            with pytest.raises(LogUnavailable, match=r"denied access: .*; check log.etcd.username"):
                await log.append(blind(3), BYTES_MAX)

    with etcd_server(tmp_path) as etcd:
        lock_etcd(etcd.endpoints[0])
        asyncio.run(scenario(etcd))


def test_the_log_connects_by_tls_with_a_client_certificate(tmp_path: Path) -> None:
    async def append(etcd: EtcdSettings) -> list[int]:
        async with opened(etcd, 60 if etcd.certificate_file else 3) as log:  # a rejected client retries to the end
            return await log.append(blind(1), BYTES_MAX)

    with etcd_server(tmp_path, tls=certificate(tmp_path, "etcd")) as trusted:
        assert asyncio.run(append(trusted)) == [1]
        with pytest.raises(LogUnavailable, match="CERTIFICATE_VERIFY_FAILED"):
            asyncio.run(append(replace(trusted, ca_file=None)))
        with pytest.raises(LogUnavailable):
            asyncio.run(append(replace(trusted, certificate_file=None, key_file=None)))
        with pytest.raises(ConfigError, match=r"log.etcd.certificate_file is .*missing.key: No such file"):
            asyncio.run(append(replace(trusted, key_file=tmp_path / "missing.key")))
