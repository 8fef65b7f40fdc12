"""Connections are accepted in batches, and limits apply to them even before the TLS handshake."""

import asyncio
import gc
import os
import resource
import socket
import ssl
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager

import pytest
from structlog.testing import CapturingLogger

from impl.api.http import accepting
from impl.api.native.api import HEALTH
from impl.api.tests.rig import Client, Rig, request_bytes, serving
from impl.config.limits import HttpLimits
from impl.tests.connections import LOOPS, OURS, THEIRS
from impl.tests.waiting import until

CROWD = 200

Scenario = Callable[[Rig], Awaitable[None]]
Run = Callable[[Scenario, HttpLimits, ssl.SSLContext | None], None]


@pytest.fixture(params=LOOPS)
def run(request: pytest.FixtureRequest) -> Run:
    """Return a function that runs a scenario against a fresh node. Parametrized over the event loops."""

    def run_on_loop(scenario: Scenario, limits: HttpLimits, tls: ssl.SSLContext | None) -> None:
        async def main() -> None:
            async with serving("httptools", limits, tls=tls) as rig:
                await scenario(rig)

        with asyncio.Runner(loop_factory=LOOPS[request.param]) as runner:
            runner.run(main())

    return run_on_loop


def test_many_connections_are_accepted_in_a_few_iterations_of_the_event_loop(run: Run) -> None:
    """An iteration is slow on a busy node, and a new client waits until all earlier connections are accepted."""

    async def scenario(rig: Rig) -> None:
        with ExitStack() as crowd:
            for _ in range(CROWD):
                crowd.enter_context(socket.create_connection(("127.0.0.1", rig.listener.port)))
            turns = 0
            while len(rig.frontend.connections) < CROWD:
                await asyncio.sleep(0)
                turns += 1
            assert turns < CROWD / 4

    run(scenario, HttpLimits(), None)


def test_connections_without_a_handshake_are_closed_to_admit_new_clients(run: Run) -> None:
    async def scenario(rig: Rig) -> None:
        async with rig.client() as first, rig.client() as second:
            await until(lambda: len(rig.frontend.connections) == 2)
            async with rig.client() as third:
                assert await first.ends() == b""
                async with rig.client(tls=THEIRS) as speaking:
                    assert (await speaking.request("GET", HEALTH)).status == 200
                    assert await second.ends() == b""
                    assert len(rig.frontend.connections) == 2
                    assert not third.reader.at_eof()

    run(scenario, HttpLimits(connections_max=2), OURS)


def test_an_address_is_limited_before_its_handshakes(run: Run) -> None:
    async def scenario(rig: Rig) -> None:
        async with rig.client(tls=THEIRS) as other, rig.client("127.0.0.2") as first, rig.client("127.0.0.2"):
            await until(lambda: len(rig.frontend.connections) == 3)
            async with rig.client("127.0.0.2"):
                assert await first.ends() == b""
                assert (await other.request("GET", HEALTH)).status == 200

    run(scenario, HttpLimits(connections_per_address_max=2), OURS)


def test_a_handshake_has_a_time_limit(run: Run) -> None:
    async def scenario(rig: Rig) -> None:
        async with rig.client() as silent:
            assert await silent.ends() == b""
            await until(lambda: not rig.frontend.connections)

    run(scenario, HttpLimits(header_s=0.05), OURS)


def test_a_failed_handshake_releases_its_connection(run: Run) -> None:
    async def scenario(rig: Rig) -> None:
        async with rig.client() as client:
            await until(lambda: len(rig.frontend.connections) == 1)
            client.send(request_bytes("GET", HEALTH))
            assert b"HTTP" not in await client.ends()
            await until(lambda: not rig.frontend.connections)

    run(scenario, HttpLimits(), OURS)


def test_the_port_serves_again_after_the_files_were_used_up(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(accepting, "RETRY_S", 0.01)
    monkeypatch.setattr(accepting, "log", log := CapturingLogger())

    async def scenario(rig: Rig) -> None:
        with socket.socket() as early:
            early.setblocking(False)
            with no_more_files():
                await asyncio.get_running_loop().sock_connect(early, ("127.0.0.1", rig.listener.port))
                await until(lambda: any(call.args == ("cannot accept connections",) for call in log.calls))
            client = Client(*await asyncio.open_connection(sock=early, ssl=THEIRS, server_hostname=""))
            assert (await client.request("GET", HEALTH)).status == 200
            await client.close()

    run(scenario, HttpLimits(), OURS)


@contextmanager
def no_more_files() -> Iterator[None]:
    """Lower the limit on file descriptors, so that this process can open no file and accept no connection."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    lowest_free = os.dup(0)
    os.close(lowest_free)
    resource.setrlimit(resource.RLIMIT_NOFILE, (lowest_free, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def test_a_node_that_stops_does_not_wait_for_handshakes(run: Run) -> None:
    async def scenario(rig: Rig) -> None:
        async with rig.client() as client:
            await until(lambda: len(rig.frontend.connections) == 1)
            assert await rig.listener.drain(10.0) == 0
            assert await client.ends() == b""

    run(scenario, HttpLimits(), OURS)


def test_the_buffers_of_a_connection_are_freed_when_it_ends_without_a_collection_of_cycles(run: Run) -> None:
    """Python's cycle collector is triggered by object counts, and a TLS connection has few but large objects."""

    def sessions() -> int:
        return sum(type(each) is ssl.SSLObject and each.server_side for each in gc.get_objects())

    async def scenario(rig: Rig) -> None:
        gc.collect()
        before = sessions()
        reader, writer = await asyncio.open_connection("127.0.0.1", rig.listener.port, ssl=THEIRS)
        writer.write(request_bytes("GET", HEALTH))
        assert await reader.readline() and sessions() == before + 1
        writer.close()
        await until(lambda: not rig.frontend.connections)
        await asyncio.sleep(0)
        assert sessions() == before

    gc.disable()
    try:
        run(scenario, HttpLimits(), OURS)
    finally:
        gc.enable()
