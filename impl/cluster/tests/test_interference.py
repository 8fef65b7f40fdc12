"""An attacker between two nodes: changing, repeating, holding back or forging messages ends the link, and no more."""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from typing import Any
from unittest.mock import AsyncMock

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from impl.base.errors import PeerError
from impl.base.model import NO_BALLOT
from impl.cluster import channel as channel_module
from impl.cluster import listener, wire
from impl.cluster import peers as peers_module
from impl.cluster.peers import Peers
from impl.cluster.tests.rig import Responder, is_up, peers_of, read
from impl.cluster.wire import FrameKind, Seal, frame, record
from impl.protocol.messages import State
from impl.storage.parts import sha256
from impl.tests.waiting import run_in_idle_time, until

Edit = Callable[[bytes], bytes]


class Between:
    """A man-in-the-middle proxy between two nodes.

    After the handshake, the functions `to_responder` and `to_dialler` may alter the bytes. `sent` records the bytes
    from the dialling node, for each connection.
    """

    def __init__(self, port: int) -> None:
        self.to_responder: Edit = bytes
        self.to_dialler: Edit = bytes
        self.sent: list[list[bytes]] = []
        self.port = 0
        self._target_port = port
        self._server: asyncio.Server
        self._tasks: list[asyncio.Task[None]] = []

    async def open(self) -> None:
        self._server = await asyncio.start_server(self._pass_on, "127.0.0.1", 0)
        self.port = self._server.sockets[0].getsockname()[1]

    async def close(self) -> None:
        self._server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _pass_on(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self._target_port)
        except OSError:
            writer.close()
            return
        sent: list[bytes] = []
        self.sent.append(sent)
        ways = (
            self._one_way(reader, far_writer, lambda data: self.to_responder(data), sent),
            self._one_way(far_reader, writer, lambda data: self.to_dialler(data), []),
        )
        self._tasks += [asyncio.ensure_future(way) for way in ways]

    async def _one_way(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, edit: Edit, sent: list[bytes]
    ) -> None:
        try:
            sent.append(await reader.readuntil(b"\r\n\r\n"))
            writer.write(sent[0])
            while data := await reader.read(65536):
                sent.append(data)
                writer.write(edit(data))
        except (OSError, asyncio.IncompleteReadError):
            pass
        finally:
            writer.close()


@asynccontextmanager
async def overheard() -> AsyncIterator[tuple[Peers, Responder, Between]]:
    """Link n1 to n2 through a man-in-the-middle proxy, and yield both nodes and the proxy."""
    responder = Responder()
    await responder.start()
    between = Between(responder.port)
    await between.open()
    peers = peers_of(between.port)
    peers.open()
    try:
        await until(lambda: is_up(peers) and len(responder.server._listener._links) == 2)
        yield peers, responder, between
    finally:
        await peers.close()
        await between.close()
        await responder.stop()


def play(scenario: Callable[[Peers, Responder, Between], Coroutine[Any, Any, None]]) -> None:
    async def run() -> None:
        async with overheard() as three:
            await scenario(*three)

    run_in_idle_time(run())


def flip(at: int, bit: int) -> Edit:
    def edit(data: bytes) -> bytes:
        changed = bytearray(data)
        changed[at % len(data)] ^= 1 << bit
        return bytes(changed)

    return edit


edits = st.one_of(
    st.builds(flip, st.integers(0, 10_000), st.integers(0, 7)),
    st.just(lambda data: data + data),
    st.just(lambda data: data + record(Seal(bytes(32)), frame(FrameKind.ASK, 1, b""))),
    st.integers(0, 100).map(lambda at: lambda data: data[: at % len(data)] + data[at % len(data) + 1 :] + data),
)


@pytest.mark.deep
@settings(max_examples=40, deadline=None)
@given(edits, st.booleans())
@example(flip(0, 0), False)  # a record that claims to be longer by 16 MiB
def test_any_interference_in_either_direction_ends_the_link_without_effect(edit: Edit, is_question: bool) -> None:
    async def scenario(peers: Peers, responder: Responder, between: Between) -> None:
        dialled = len(responder.dialled)
        if is_question:
            between.to_responder = edit
        else:
            between.to_dialler = edit
        asked = [asyncio.ensure_future(peers.ask("n2", read("now", name), 5.0)) for name in ("q1", "q2")]
        await until(lambda: len(between.sent) > 2)  # it is dialled again
        between.to_responder = between.to_dialler = bytes
        responses = await asyncio.gather(*asked)
        # what came whole before the interference counts, and nothing else does
        assert all(
            isinstance(response, PeerError) or response == State(NO_BALLOT, NO_BALLOT, None, name)
            for response, name in zip(responses, ("q1", "q2"), strict=True)
        ), responses
        assert len(responder.registers.asked) <= 2
        while not isinstance(await peers.ask("n2", read("now", "q3"), 5.0), State):
            await until(lambda: is_up(peers))  # a link that was opened meanwhile was interfered with, too
        assert len(responder.dialled) > dialled

    with pytest.MonkeyPatch.context() as patched:
        patched.setitem(channel_module.SILENCE_S, "control", 0.3)
        for module in (peers_module, channel_module):
            patched.setattr(module, "PING_S", 0.05)
        play(scenario)


def test_a_replayed_session_neither_opens_nor_closes_a_link() -> None:
    """An attacker must not be able to impersonate a node with sniffed packets."""

    async def scenario(peers: Peers, responder: Responder, between: Between) -> None:
        await peers.ask("n2", read("now", "q1"), 5.0)
        asked, dialled = list(responder.registers.asked), list(responder.dialled)
        for sent in list(between.sent):
            reader, writer = await asyncio.open_connection("127.0.0.1", responder.port)
            writer.write(sent[0])
            await reader.readuntil(b"\r\n\r\n")
            writer.write(b"".join(sent[1:]))
            assert await reader.read() == b""
            writer.close()
        assert (responder.registers.asked, responder.dialled) == (asked, dialled)
        assert responder.counters.refused["forged"] == 2 and is_up(peers)
        assert isinstance(await peers.ask("n2", read("now", "q2"), 5.0), State)

    play(scenario)


def test_a_node_that_hangs_up_during_its_handshake_is_not_reported_as_interference() -> None:
    async def scenario(peers: Peers, responder: Responder, between: Between) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", responder.port)
        writer.write(between.sent[0][0])
        await reader.readuntil(b"\r\n\r\n")
        writer.write_eof()
        assert await reader.read() == b""
        writer.close()
        await peers.ask("n2", read("now", "q1"), 5.0)
        assert responder.counters.refused["silence"] == 0

    play(scenario)


def test_greetings_that_are_sent_again_and_again_keep_no_node_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(listener, "OPENING_MAX", 3)

    async def scenario(peers: Peers, responder: Responder, between: Between) -> None:
        recorded, held = between.sent[0][0], []
        for _ in range(10):
            reader, writer = await asyncio.open_connection("127.0.0.1", responder.port)
            writer.write(recorded)
            await reader.readuntil(b"\r\n\r\n")
            held.append((reader, writer))
        assert len(responder.server._listener._opening) <= 4
        await asyncio.gather(*(reader.read() for reader, _ in held[:6]))  # the oldest were hung up on
        peers._control["n2"].hang_up("to dial again")
        while not isinstance(await peers.ask("n2", read("now", "q"), 5.0), State):
            await until(lambda: is_up(peers))
        for _, writer in held:
            writer.close()

    play(scenario)


def test_a_part_that_was_altered_on_its_way_is_not_kept_and_ends_the_link() -> None:
    async def scenario(peers: Peers, responder: Responder, between: Between) -> None:
        part = bytes(200_000)
        between.to_responder = lambda data: data.replace(part[:1000], b"x" * 1000)
        with pytest.raises(PeerError, match="connection to n2 is gone"):
            await peers.put_part("n2", 1, sha256((part,)), [part], 5.0)
        assert not responder.parts.parts and responder.counters.refused["forged"] == 1

    play(scenario)


def test_cached_pages_arrive_as_they_were_sent_or_not_at_all() -> None:
    async def scenario(peers: Peers, responder: Responder, between: Between) -> None:
        responder.handlers.on_cache_call = AsyncMock(return_value=(sent := (b"response", b"p" * 200_000)))
        assert await peers.call_cache("n2", b"", 5.0, is_brief=False) == sent
        between.to_dialler = lambda data: data.replace(b"p" * 1000, b"x" * 1000)
        with pytest.raises(PeerError, match="do not match their digest"):
            await peers.call_cache("n2", b"", 5.0, is_brief=False)

    play(scenario)


def test_a_range_of_a_part_arrives_as_it_was_sent_or_not_at_all() -> None:
    async def scenario(peers: Peers, responder: Responder, between: Between) -> None:
        responder.parts.parts["d"] = b"p" * 200_000
        between.to_dialler = lambda data: data.replace(b"p" * 1000, b"x" * 1000)
        with pytest.raises(PeerError, match="do not match their digest"):
            await peers.get_range("n2", 1, "d", range(7, 100_000), 5.0)

    play(scenario)


def test_only_a_node_itself_may_announce_its_new_disk_generation() -> None:
    """A forged FenceDisk, or one from a faulty node, would exclude a healthy node permanently."""

    async def scenario(peers: Peers, responder: Responder, between: Between) -> None:
        for fence_disk in (wire.FenceDisk("n3", 2, "", None), wire.FenceDisk("n1", 2, "", None)):
            with pytest.raises(PeerError, match="is gone"):
                await peers._control["n2"].converse(FrameKind.FENCE_DISK, wire.encode(fence_disk), 5.0)
            await until(lambda: is_up(peers))
        assert responder.known.disk_generations == {"n1": 1}

    play(scenario)
