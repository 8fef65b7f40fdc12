"""Every request to a peer gets exactly one response, whatever happens to the connection. Uses real sockets."""

import asyncio
import hashlib
from collections.abc import Callable, Coroutine
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from impl.base.environment import RealRandom
from impl.base.errors import AmberioError, NeverWritten, Overloaded, PeerError
from impl.base.model import Register, Rows
from impl.cluster import channel as channel_module
from impl.cluster import peers as peers_module
from impl.cluster.handshake import Dialling, Hello, NodeIdentity, Seals
from impl.cluster.handshake import greet as greeted
from impl.cluster.peers import Peers
from impl.cluster.secret import Secret
from impl.cluster.tests.rig import (
    CLUSTER,
    SECRET,
    Responder,
    Upgrade,
    connected,
    is_up,
    peers_of,
    read,
)
from impl.cluster.wire import FrameKind, Scan, record
from impl.config.limits import ADVANCED_DEFAULTS
from impl.protocol.messages import Reply, State
from impl.tests.waiting import WAIT_S, LoopClock, run_in_idle_time, until

TIMEOUT_S = 0.15
PART = bytes(range(256)) * 4096


def play(scenario: Callable[[Peers, Responder], Coroutine[Any, Any, None]]) -> None:
    async def run() -> None:
        async with connected() as (peers, responder):
            await scenario(peers, responder)

    run_in_idle_time(run())


class Responses:
    """A sender of requests that records every response to each of them."""

    def __init__(self) -> None:
        self.by_question: dict[str, list[Reply | AmberioError]] = {}

    def ask(self, peers: Peers, path: str, timeout_s: float = TIMEOUT_S) -> str:
        name = f"q{len(self.by_question)}"
        responses = self.by_question[name] = []
        peers.start(["n2"], read(path, name), timeout_s, lambda node, reply: responses.append(reply))
        return name

    async def all_in(self) -> None:
        await until(lambda: all(self.by_question.values()))


actions = st.sampled_from(
    ("now", "hold", "never", "release", "release", "server hangs up", "pause", "server restarts", "burst")
)


@settings(max_examples=15, deadline=None)
@given(st.lists(actions, min_size=3, max_size=20))
def test_every_request_is_answered_exactly_once_whatever_the_connection_does(program: list[str]) -> None:
    async def scenario(peers: Peers, responder: Responder) -> None:
        responses = Responses()
        for action in program:
            if action in ("now", "hold", "never"):
                responses.ask(peers, action)
            elif action == "burst":
                for path in ("now", "hold", "never") * 5:
                    responses.ask(peers, path)
            elif action == "release":
                responder.registers.release()
            elif action == "server hangs up":
                responder.server.close()
            elif action == "server restarts":
                await responder.stop()
                await responder.start()
            else:
                await asyncio.sleep(0.03)
        await responses.all_in()
        responder.registers.release()  # too late for most of them
        await asyncio.sleep(0.05)
        assert {len(got) for got in responses.by_question.values()} <= {1}
        for name, (response,) in responses.by_question.items():
            assert isinstance(response, PeerError) or (isinstance(response, State) and response.event == name)

    play(scenario)


def test_a_failing_response_callback_does_not_affect_other_requests() -> None:
    async def scenario(peers: Peers, responder: Responder) -> None:
        def fail(node: str, reply: Reply | AmberioError) -> None:
            raise RuntimeError("a bug")

        responses = Responses()
        for path in ("now", "never"):  # one is answered, and one times out
            peers.start(["n2"], read(path, "of a bug"), 0.1, fail)
            responses.ask(peers, path, 0.1)
        await responses.all_in()
        assert is_up(peers)
        late = responses.ask(peers, "never", 0.1)
        await responses.all_in()
        assert isinstance(responses.by_question[late][0], PeerError), "time is still kept"

    play(scenario)


def test_a_response_goes_to_its_own_request_however_late_the_others_are() -> None:
    async def scenario(peers: Peers, responder: Responder) -> None:
        responses = Responses()
        names = [responses.ask(peers, path, 5.0) for path in ("hold", "now", "hold", "now")]
        await until(lambda: len(responder.registers.asked) == 4)
        responder.registers.held.reverse()
        responder.registers.release()
        await responses.all_in()
        events = [
            response.event for name in names for response in responses.by_question[name] if isinstance(response, State)
        ]
        assert events == names

    play(scenario)


def test_a_request_times_out_and_its_late_response_is_dropped() -> None:
    async def scenario(peers: Peers, responder: Responder) -> None:
        responses = Responses()
        began_s = asyncio.get_running_loop().time()
        late = responses.ask(peers, "hold", 0.1)
        await responses.all_in()
        assert 0.1 <= asyncio.get_running_loop().time() - began_s < 1.0
        assert isinstance(responses.by_question[late][0], PeerError)
        responder.registers.release()
        fresh = responses.ask(peers, "now")
        await responses.all_in()
        assert isinstance(responses.by_question[fresh][0], State) and len(responses.by_question[late]) == 1
        assert is_up(peers), "a late answer is no reason to give the connection up"

    play(scenario)


def test_without_a_connection_the_response_is_an_error_at_once() -> None:
    async def scenario(peers: Peers, responder: Responder) -> None:
        await responder.stop()
        await until(lambda: not is_up(peers))
        responses = Responses()
        name = responses.ask(peers, "now", 60.0)
        (response,) = responses.by_question[name]
        assert isinstance(response, PeerError) and f"127.0.0.1:{responder.port}" in str(response)
        assert peers.statuses()["n2"].status == "suspect"
        await responder.start()

    play(scenario)


def test_a_peer_is_suspect_while_its_bulk_link_is_down() -> None:
    async def scenario(peers: Peers, responder: Responder) -> None:
        await until(lambda: peers.statuses()["n2"].status == "healthy")
        peers.distrust("n2", "a part was corrupted")
        await until(lambda: peers.statuses()["n2"].status == "suspect")
        await until(lambda: peers.statuses()["n2"].status == "healthy")

    play(scenario)


def test_peers_come_back_by_themselves_after_the_other_node_restarted() -> None:
    async def scenario(peers: Peers, responder: Responder) -> None:
        await until(lambda: peers.statuses()["n2"].incarnation == 1)
        await responder.stop()
        await asyncio.sleep(0.1)
        await responder.start()
        await until(lambda: is_up(peers) and peers.statuses()["n2"].incarnation == 2)
        assert peers.statuses()["n2"].status == "healthy"
        responses = Responses()
        responses.ask(peers, "now")
        await responses.all_in()
        assert isinstance(responses.by_question["q0"][0], State)

    play(scenario)


@pytest.mark.parametrize(
    ("secret", "cluster"), [("0123456789abcdeX", "c0ffee"), ("0123456789abcdef", "decaf0")], ids=["secret", "cluster"]
)
def test_a_node_with_another_secret_or_of_another_cluster_is_refused(secret: str, cluster: str) -> None:
    async def scenario(peers: Peers, responder: Responder) -> None:
        outsider = peers_of(responder.port, Secret(secret), cluster)
        outsider.open()
        await asyncio.sleep(0.2)
        assert not is_up(outsider) and outsider.statuses()["n2"].status == "down"
        responses = Responses()
        responses.ask(outsider, "now")
        assert isinstance(responses.by_question["q0"][0], PeerError) and not responder.registers.asked
        await outsider.close()

    play(scenario)


@pytest.mark.parametrize("off_ms", [-86_400_000, 86_400_000])
def test_a_node_whose_clock_is_off_by_a_day_is_linked_nevertheless(off_ms: int) -> None:
    class Wrong(LoopClock):
        def now_ms(self) -> int:
            return super().now_ms() + off_ms

    async def scenario(_: Peers, responder: Responder) -> None:
        peers = peers_of(responder.port, clock=Wrong())
        peers.open()
        await until(lambda: is_up(peers))
        assert isinstance(await peers.ask("n2", read("now", "q"), 5.0), State)
        await peers.close()

    play(scenario)


def test_a_server_that_does_not_know_the_secret_is_not_trusted() -> None:
    async def run() -> None:
        async def pretend(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.readuntil(b"\r\n\r\n")
            writer.write(b"HTTP/1.1 101 Switching Protocols\r\nx-amberio-proof: " + b"0" * 64 + b"\r\n\r\n")

        server = await asyncio.start_server(pretend, "127.0.0.1", 0)
        peers = peers_of(server.sockets[0].getsockname()[1])
        peers.open()
        await asyncio.sleep(0.2)
        assert not is_up(peers)
        await peers.close()
        server.close()

    run_in_idle_time(run())


def test_a_response_that_cannot_be_read_is_an_error_to_its_request(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(peers: Peers, responder: Responder) -> None:
        responses = Responses()
        monkeypatch.setattr(
            responder.server,
            "_respond",
            lambda link, number, reply: link.send(FrameKind.RESPONSE, number, b"\x93\x01\x02\x03"),
        )
        responses.ask(peers, "now")
        await responses.all_in()
        assert "invalid response" in str(responses.by_question["q0"][0])

    play(scenario)


def test_requests_beyond_the_queue_limit_are_refused() -> None:

    async def scenario(peers: Peers, responder: Responder) -> None:
        responses = Responses()
        most = ADVANCED_DEFAULTS.peer_queue_max
        for _ in range(most + 2):
            responses.ask(peers, "never")
        refused = [name for name, got in responses.by_question.items() if got and isinstance(got[0], Overloaded)]
        assert refused == [f"q{most}", f"q{most + 1}"]
        await responses.all_in()

    play(scenario)


def test_a_silent_connection_is_given_up_and_dialled_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(channel_module.SILENCE_S, "control", 0.2)
    for module in (peers_module, channel_module):
        monkeypatch.setattr(module, "PING_S", 0.05)

    async def scenario(peers: Peers, responder: Responder) -> None:
        dialled = len(responder.dialled)
        await asyncio.sleep(0.5)
        assert len(responder.dialled) == dialled, "a connection on which pongs come is not silent"
        responses = Responses()
        for link in tuple(responder.server._listener._links):
            link.pause_receiving(True)
        responses.ask(peers, "now", 30.0)
        await responses.all_in()
        assert "silent" in str(responses.by_question["q0"][0])
        await until(lambda: is_up(peers) and len(responder.dialled) > dialled)

    play(scenario)


def test_a_bulk_link_is_pinged_only_after_some_seconds_of_silence() -> None:
    async def scenario(peers: Peers, responder: Responder) -> None:
        bulk = peers._bulk["n2"]
        await until(lambda: bulk.is_connected)
        assert bulk.link is not None
        sent, pings = bulk._endpoint.counters.sent, []
        for silent_s in (1, 3, 5):
            before = sent[FrameKind.PING]
            bulk.ping(bulk.link.received_s + silent_s)
            pings.append(sent[FrameKind.PING] - before)
        assert pings == [0, 0, 1]

    play(scenario)


async def greet(responder: Responder, channel: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter, bytes, Seals]:
    """Dial as n3 and read the response, but do not confirm the handshake.

    Returns:
        The connection's reader and writer, the greeting that was sent, and the seals of the session.
    """
    reader, writer = await asyncio.open_connection("127.0.0.1", responder.port)
    dialling = Dialling(SECRET, Hello(CLUSTER, "n3", "n2", channel, 1, 1, RealRandom().token()))
    greeting = dialling.request("127.0.0.1")
    writer.write(greeting)
    head = await reader.readuntil(b"\r\n\r\n")
    return reader, writer, greeting, dialling.check_response(head.removesuffix(b"\r\n\r\n"))[1]


async def linked(responder: Responder, channel: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Dial as n3, complete the handshake, and return the connection."""
    reader, writer, _, seals = await greet(responder, channel)
    writer.write(record(seals.sending, b""))
    return reader, writer


def test_a_node_that_dials_again_leaves_no_half_open_connection_behind() -> None:
    async def scenario() -> None:
        responder = Responder()
        await responder.start()
        first, first_writer = await linked(responder, "control")
        other, other_writer = await linked(responder, "bulk")
        await until(lambda: len(responder.server._listener._links) == 2)
        again, again_writer = await linked(responder, "control")
        assert await asyncio.wait_for(first.read(), WAIT_S) == b"", "the one that was left is hung up on"
        assert len(responder.server._listener._links) == 2
        assert not other.at_eof() and not again.at_eof()
        for writer in (first_writer, other_writer, again_writer):
            writer.close()
        await responder.stop()

    run_in_idle_time(scenario())


def test_parts_come_and_go_whole() -> None:
    async def scenario(peers: Peers, responder: Responder) -> None:
        await asyncio.gather(*(peers.put_part("n2", 1, f"d{n}", [PART[:n], PART], 10.0) for n in range(20)))
        assert responder.parts.parts == {f"d{n}": PART[:n] + PART for n in range(20)}
        got = await asyncio.gather(*(peers.get_part("n2", 1, f"d{n}", 10.0) for n in range(20)))
        digests = [hashlib.sha256(b"".join(chunks)).digest() for chunks in got]
        assert digests == [hashlib.sha256(PART[:n] + PART).digest() for n in range(20)]
        with pytest.raises(NeverWritten, match="n2: no part nope"):
            await peers.get_part("n2", 1, "nope", 10.0)
        assert await peers.get_range("n2", 1, "d0", range(3, 9), 10.0) == PART[3:9]

    play(scenario)


def test_requests_are_answered_while_parts_wait_for_the_other_nodes_disk() -> None:
    async def scenario(peers: Peers, responder: Responder) -> None:
        responder.parts.gate.clear()
        puts = [asyncio.ensure_future(peers.put_part("n2", 1, f"d{n}", [PART] * 8, 20.0)) for n in range(10)]
        await until(lambda: responder.parts.waiting == 4)
        await asyncio.sleep(0.05)
        assert responder.parts.waiting == 4, "so many parts wait for the disk, and the others in the sender"
        responses = Responses()
        for _ in range(100):
            responses.ask(peers, "now", 1.0)
        await responses.all_in()
        assert all(isinstance(got[0], State) for got in responses.by_question.values())
        assert not any(put.done() for put in puts)
        responder.parts.gate.set()
        await asyncio.gather(*puts)
        assert set(responder.parts.parts) == {f"d{n}" for n in range(10)}

    play(scenario)


def test_a_part_for_a_node_that_does_not_read_is_given_up_in_time_and_the_next_one_goes_through() -> None:
    async def scenario(peers: Peers, responder: Responder) -> None:
        responder.parts.gate.clear()
        puts = [peers.put_part("n2", 1, f"d{n}", [PART] * 8, 0.3) for n in range(10)]
        failures = await asyncio.gather(*puts, return_exceptions=True)
        assert all(isinstance(failure, PeerError) for failure in failures)
        await asyncio.sleep(0)
        assert not [task for task in asyncio.all_tasks() if "send_part" in repr(task)], "none holds its part any more"
        responder.parts.gate.set()
        await until(lambda: is_up(peers))
        await peers.put_part("n2", 1, "next", [PART], 5.0)
        assert responder.parts.parts["next"] == PART

    play(scenario)


def test_a_page_of_many_registers_comes_whole() -> None:
    async def scenario(peers: Peers, responder: Responder) -> None:
        responder.registers.rows = Rows([(f"{number:05}" + "x" * 900, Register()) for number in range(1000)], True)
        assert await peers.scan("n2", Scan("", None, 1000, False, True), 5.0) == responder.registers.rows

    play(scenario)


def test_events_are_out_before_any_byte_that_they_enable() -> None:
    async def run() -> None:
        responder = Responder()
        await responder.start()
        flushed_for: list[int] = []
        peers = peers_of(responder.port, before_bytes=lambda: flushed_for.append(len(responder.registers.asked)))
        peers.open()
        await until(lambda: is_up(peers))
        flushed_for.clear()
        responses = Responses()
        responses.ask(peers, "now")
        await responses.all_in()
        assert flushed_for and flushed_for[0] == 0
        await peers.close()
        await responder.stop()

    run_in_idle_time(run())


class Scripted:
    """A fake network whose remote end closes each connection as soon as the handshake is complete."""

    def __init__(self) -> None:
        self.dials = 0

    async def dial(self, factory: Callable[[], asyncio.Protocol], host: str, port: int) -> None:
        self.dials += 1
        transport, protocol = Closing(), factory()
        protocol.connection_made(transport)
        request = Upgrade(transport.written.removesuffix(b"\r\n\r\n"))
        protocol.data_received(
            greeted(SECRET, NodeIdentity("n2", 1, CLUSTER), 1, "0" * 32, ("n1",), request.headers).response
        )
        transport.closing = True
        protocol.connection_lost(None)


class Closing(asyncio.Transport):
    def __init__(self) -> None:
        self.written = b""
        self.closing = False

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self.written += data

    def is_closing(self) -> bool:
        return self.closing

    def abort(self) -> None:
        return None

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        return None


def test_a_connection_that_closes_right_after_its_handshake_is_dialled_again() -> None:
    async def run() -> None:
        network = Scripted()
        peers = peers_of(1, network=network)
        peers.open()
        await until(lambda: network.dials > 4)
        assert not is_up(peers)
        await peers.close()

    run_in_idle_time(run())


def test_a_node_counts_as_silent_from_its_first_unanswered_request_until_it_sends_something() -> None:
    async def scenario(peers: Peers, responder: Responder) -> None:
        responses = Responses()
        responses.ask(peers, "now")
        await responses.all_in()
        assert peers.silent_s("n2") == 0
        responses.ask(peers, "never")
        await until(lambda: peers.silent_s("n2") > 0.01)
        responses.ask(peers, "never")
        assert peers.silent_s("n2") > 0.01
        responses.ask(peers, "now", WAIT_S)
        await until(lambda: peers.silent_s("n2") == 0)

    play(scenario)


def test_a_link_is_closed_when_the_other_node_takes_no_more_bytes() -> None:
    """The send buffer never drains if the peer has lost power, whereas a slow peer still accepts some bytes."""
    closed: list[str] = []
    link = SimpleNamespace(received_s=0.0, waiting_bytes=1000, taken_bytes=0, close=closed.append, send=lambda *_: None)
    endpoint = SimpleNamespace(liveness=SimpleNamespace(pulse=lambda: b""))
    channel = channel_module.Channel("n2", ("127.0.0.1", 1), "control", endpoint)  # type: ignore[arg-type]
    channel._link = link  # type: ignore[assignment]
    for now_s in range(10, 15):
        link.taken_bytes += 100
        channel.ping(now_s)
    assert closed == []
    channel.ping(16)
    assert closed == ["it is silent"]
