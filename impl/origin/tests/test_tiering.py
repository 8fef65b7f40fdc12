"""Clients get the right errors when an origin fails, and shutdown waits for an origin only for a limited time."""

import asyncio
from types import SimpleNamespace
from typing import Any, Final
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest

from impl.base.errors import AmberioError, DiskFull, NotShipped, OriginRefused, OriginUnavailable, OutcomeUnknown
from impl.base.model import NO_BALLOT, Head
from impl.node.coordinator.coordinator import Chosen
from impl.node.coordinator.reader import ChosenHead
from impl.node.tests.rig import SETTINGS
from impl.origin.definition.origin import Location, Origin
from impl.origin.exclusive import resolver
from impl.origin.exclusive.tiering import Tiering
from impl.protocol.change import Result
from impl.protocol.operations import Put
from impl.tests.waiting import run_in_idle_time

WAIT_S: Final = 20.0


class Part:
    """A component double that appends its name to `closed` when it is closed, or hangs if `is_silent` is true."""

    def __init__(self, name: str, closed: list[str], *, is_silent: bool = False) -> None:
        self._name = name
        self._is_silent = is_silent
        self._closed = closed

    async def close(self) -> None:
        if self._is_silent:
            await asyncio.Event().wait()
        self._closed.append(self._name)


def _context() -> MagicMock:
    context = MagicMock(settings=SETTINGS)
    context.store.registers.backlog.registers = 0
    context.clock.monotonic_s.return_value = 0.0
    context.store.records = AsyncMock(incarnation=1)
    return context


def tiering_over(origin_bucket: Any, fetcher: Any) -> Tiering:
    """Return a Tiering whose default origin is this bucket, with write-through."""
    origins, site = Mock(default=Origin("o", Location("b"), scope="all", mode="write_through")), Mock()
    origins.open().guarded.return_value, site.fence().hold = origin_bucket, AsyncMock()
    resolving = resolver.Resolver(_context(), origins, AsyncMock(), site, Mock(), default_was_there=True)
    return Tiering(_context(), Mock(), resolving, fetcher, Mock(), Mock(), Mock(), AsyncMock(), AsyncMock())


def tiered(closed: list[str], *, is_silent: bool) -> Tiering:
    """Return a `Tiering` whose components log their closing in `closed`. If `is_silent` is true, the origin hangs."""
    parts: list[Any] = [
        Part(name, closed, is_silent=is_silent and name == "origin") for name in ("origin", "write-back", "fetcher")
    ]
    origin_bucket, write_back, fetcher = parts
    built = tiering_over(origin_bucket, fetcher)
    built._lanes = write_back
    return built


def test_an_unresponsive_origin_does_not_block_shutdown(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resolver, "CLOSE_S", 0.05)
    closed: list[str] = []
    run_in_idle_time(asyncio.wait_for(tiered(closed, is_silent=True).close(), WAIT_S))
    assert closed == ["write-back", "fetcher"]


def test_write_back_and_fetcher_close_before_the_origin() -> None:
    closed: list[str] = []
    run_in_idle_time(asyncio.wait_for(tiered(closed, is_silent=False).close(), WAIT_S))
    assert closed == ["write-back", "fetcher", "origin"]


# -- write-through

HEAD = Head(3, False, "e", 1, "", 0, b"x", (), (), origin="o")
CHANGE = Put("w")


class Refusing:
    """A shipper double whose write-through raises `error`.

    `is_of_object` says whether the refusal concerns only this object. If it is an error, `refused` raises it.
    """

    def __init__(self, error: AmberioError, is_of_object: bool | AmberioError) -> None:
        self._error = error
        self._is_of_object = is_of_object

    async def through(self, path: str, known: ChosenHead) -> None:
        raise self._error

    def is_lasting(self, path: str, error: Exception) -> bool:
        return True

    async def refused(self, path: str, generation: int, error: Exception) -> bool:
        assert (generation, error) == (HEAD.generation, self._error)
        if isinstance(self._is_of_object, AmberioError):
            raise self._is_of_object
        return self._is_of_object


@pytest.mark.parametrize(
    ("error", "is_of_object", "expected", "outcome"),
    [
        (OriginRefused("403 AccessDenied"), True, NotShipped, "unknown"),
        (OriginRefused("403 InvalidAccessKeyId"), False, OutcomeUnknown, "unknown"),
        (OriginRefused("403 AccessDenied"), DiskFull("here"), OutcomeUnknown, "unknown"),
        (OriginUnavailable("no answer"), True, OutcomeUnknown, "unknown"),
    ],
)
def test_a_write_through_raises_not_shipped_only_if_the_origin_refuses_that_object(
    error: AmberioError, is_of_object: bool | AmberioError, expected: type[AmberioError], outcome: str
) -> None:
    refusing = Refusing(error, is_of_object)
    with pytest.raises(OutcomeUnknown) as raised:
        run_in_idle_time(written_through(Mock(through=refusing.through, staging=()), refusing))
    assert (type(raised.value), raised.value.outcome) == (expected, outcome)


def test_a_write_through_waits_beyond_its_timeout_only_while_bodies_are_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    async def slow(path: str, known: ChosenHead) -> None:
        await asyncio.sleep(0.3)

    monkeypatch.setattr("impl.origin.exclusive.tiering.THROUGH_S", 0.1)
    monkeypatch.setattr("impl.origin.exclusive.tiering.HEARTBEAT_S", 0.01)
    run_in_idle_time(written_through(Mock(through=slow, staging={"b/k"}), Mock()))
    run_in_idle_time(written_through(Mock(through=slow, staging=()), Mock(), is_link_busy=True))
    with pytest.raises(OutcomeUnknown):
        run_in_idle_time(written_through(Mock(through=slow, staging=())))


async def written_through(shipper: Mock, refusals: Any = None, *, is_link_busy: bool = False) -> None:
    absent: Any = SimpleNamespace()
    tiering = tiering_over(absent, absent)
    tiering._shipper = shipper
    tier = Mock(monitor=Mock(link=Mock(uploads=Mock(is_sending_bulk=is_link_busy))))
    vars(tiering.resolver)["latest"] = lambda path: tier
    tiering.refusals = refusals
    await tiering.through("b/k", CHANGE, Chosen(Result(HEAD, "applied", None), "applied", None, 2, NO_BALLOT, ""), 0.0)
