"""A lost disk's messages are ignored, and a disk generation is recorded before its messages count."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from impl.base.errors import AmberioError, PeerError
from impl.cluster import endpoint
from impl.cluster.peers import Peers
from impl.cluster.tests.rig import KnownDouble, Responder, is_up, peers_of, read
from impl.cluster.wire import FrameKind
from impl.protocol.messages import Reply
from impl.tests.waiting import run_in_idle_time, until


@asynccontextmanager
async def linked(requester: KnownDouble, responder_disk: KnownDouble) -> AsyncIterator[tuple[Peers, Responder]]:
    """Let n1 dial n2, each with the given disk generations, and yield both without waiting for the link."""
    responder = Responder()
    responder.known = responder_disk
    await responder.start()
    peers = peers_of(responder.port, known=requester)
    peers.open()
    try:
        yield peers, responder
    finally:
        await peers.close()
        await responder.stop()


@pytest.mark.parametrize("slow", ["requester", "responder_disk"])
def test_a_first_disk_generation_is_durable_at_both_ends_before_any_message(slow: str) -> None:
    async def scenario() -> None:
        requester, responder_disk = KnownDouble(), KnownDouble()
        (requester if slow == "requester" else responder_disk).gate.clear()
        async with linked(requester, responder_disk) as (peers, responder):
            await asyncio.sleep(0.2)
            assert not responder.dialled and not (slow == "requester" and is_up(peers))
            requester.gate.set()
            responder_disk.gate.set()
            await until(lambda: is_up(peers) and responder.dialled == ["n1", "n1"])
            assert requester.disk_generations == {"n2": 1} and responder_disk.disk_generations == {"n1": 1}

    run_in_idle_time(scenario())


@pytest.mark.parametrize(
    ("requester", "responder_disk", "events"),
    [
        (KnownDouble(1), KnownDouble(1, n1=2), ["cannot link to a node", "refused a link"]),
        (KnownDouble(1, n2=3), KnownDouble(2, n1=1), ["cannot link to a node"]),
    ],
    ids=["who is dialled knows", "who dials knows"],
)
def test_an_earlier_disk_generation_is_refused_and_the_reason_is_logged_once(
    requester: KnownDouble, responder_disk: KnownDouble, events: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    logged: list[tuple[str, str, str]] = []

    class Log:
        """A replacement for the logger, which other tests may have silenced."""

        def warning(self, event: str, *, peer: str, reason: str, text: str) -> None:
            logged.append((event, reason, text))

        def debug(self, event: str, **_: str) -> None:
            return None

    monkeypatch.setattr(endpoint, "log", Log())

    async def scenario() -> None:
        async with linked(requester, responder_disk) as (peers, _):
            await until(lambda: len(logged) == len(events))
            await asyncio.sleep(0.2)
            assert not is_up(peers)
        assert sorted(event for event, _, _ in logged) == events
        assert any(reason == "disk_generation" and " is an earlier disk of n" in text for _, reason, text in logged), (
            logged
        )

    run_in_idle_time(scenario())


def test_a_later_disk_generation_may_link_but_is_only_learned_from_a_fence() -> None:
    async def scenario() -> None:
        requester, responder_disk = KnownDouble(2, n2=1), KnownDouble(1, n1=1)
        async with linked(requester, responder_disk) as (peers, responder):
            await until(lambda: is_up(peers))
            assert responder_disk.disk_generations == {"n1": 1}
            introduced = []

            def on_fence_disk(node: str, cause: str, slots: tuple[int, ...] | None) -> str:
                assert responder_disk.disk_generations == {"n1": 2} and responder.left == [("n1", 2)], (
                    "durable, and left, by now"
                )
                introduced.append((node, cause, slots))
                return "n2.1.9"

            responder.handlers.on_fence_disk = on_fence_disk
            assert await peers.fence_disk("n2", 2, "n1.1048577.3", None, 5.0) == "n2.1.9"
            responder.left.clear()
            assert await peers.fence_disk("n2", 2, "n1.1048577.3", None, 5.0) == "n2.1.9", "fencing again does no harm"
            assert introduced == [("n1", "n1.1048577.3", None)] * 2 and is_up(peers)

    run_in_idle_time(scenario())


def test_after_a_fence_messages_of_earlier_disk_generations_are_dropped() -> None:
    async def scenario() -> None:
        responder_disk = KnownDouble(1)
        async with linked(KnownDouble(1), responder_disk) as (earlier, responder):
            await until(lambda: is_up(earlier))
            later = peers_of(responder.port, known=KnownDouble(2))
            later._control["n2"]._name = "control of disk generation 2"  # that a node dials again closes nothing here
            later._bulk["n2"]._name = "bulk of disk generation 2"
            later.open()
            await until(lambda: is_up(later))
            assert is_up(earlier)
            await later.fence_disk("n2", 2, "", None, 5.0)
            await until(lambda: not is_up(earlier))
            assert is_up(later)
            with pytest.raises(PeerError):
                await earlier.fence_disk("n2", 1, "", None, 0.5)
            await later.close()

    run_in_idle_time(scenario())


def test_requests_to_an_earlier_disk_generation_fail_once_a_later_one_is_known() -> None:
    async def scenario() -> None:
        async with linked(KnownDouble(1, n2=1), KnownDouble(1)) as (peers, _):
            await until(lambda: is_up(peers))
            responses: list[Reply | AmberioError] = []
            peers.start(["n2"], read("never", "q"), 60.0, lambda node, reply: responses.append(reply))
            peers.leave_earlier("n2", 1)
            assert not responses and is_up(peers)
            peers.leave_earlier("n2", 2)
            assert len(responses) == 1 and "it had disk generation 1, and now has 2" in str(responses[0])

    run_in_idle_time(scenario())


def test_an_uninitialised_node_may_ask_which_disk_generation_is_known_and_nothing_else() -> None:
    async def scenario() -> None:
        async with linked(KnownDouble(0), KnownDouble(1, n1=4)) as (peers, responder):
            await until(lambda: is_up(peers))
            assert (await peers.ask_disk_generation("n2", 5.0)).disk_generation == 4
            assert not responder.dialled, "it is not there yet"
            with pytest.raises(PeerError):
                await peers._control["n2"].converse(FrameKind.DIGESTS, b"", 5.0)
            with pytest.raises(PeerError):
                await peers.fence_disk("n2", 5, "", None, 5.0)
            assert responder.known.disk_generations == {"n1": 4}

    run_in_idle_time(scenario())


def test_an_uninitialised_node_admits_only_other_uninitialised_nodes() -> None:
    async def scenario() -> None:
        async with linked(KnownDouble(0), KnownDouble(0)) as (peers, _):
            await until(lambda: is_up(peers))
            assert (await peers.ask_disk_generation("n2", 5.0)).disk_generation == 0
        async with linked(KnownDouble(1), KnownDouble(0)) as (peers, _):
            await asyncio.sleep(0.2)
            assert not is_up(peers)

    run_in_idle_time(scenario())
