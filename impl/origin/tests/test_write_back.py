"""Shipping and finalizing resume soon after a failure, and one failing path does not block others."""

import asyncio
from functools import partial
from pathlib import Path

import pytest

from impl.base.errors import AmberioError, DiskFull, NoQuorum, OriginRefused, OriginThrottled, OriginUnavailable
from impl.base.model import Ballot, Head, Register, Unshipped
from impl.config.limits import AdvancedSettings
from impl.config.tiers import ArchiveSettings
from impl.node.tests.test_records import SLOT, UNSHIPPED, Others, run, write_back
from impl.origin.exclusive.shipping.write_back import CONCURRENCY_MIN
from impl.protocol.tiering import on_confirm, on_finalize
from impl.storage.store import Store
from impl.storage.tests.rig import accepting


class Here(Others):
    """A shipping node whose disk is full until the time `full_s`. `tried_s` records the time of each attempt."""

    def __init__(self, full_s: float) -> None:
        super().__init__(UNSHIPPED)
        self.tried_s: list[float] = []
        self._full_s = full_s

    def first_live(self, nodes: object) -> str:
        return "n1"

    async def ship(self, path: str, may_send: bool, trusts_record: bool) -> None:
        self.tried_s.append(self.now_s)
        if self.now_s < self._full_s:
            raise DiskFull("the disk is full")

    async def refused(self, path: str, generation: int, error: Exception) -> bool:
        return False

    def shipped(self, path: str) -> None:
        return None


def test_shipping_backs_off_for_about_as_long_as_the_disk_was_full(tmp_path: Path) -> None:
    async def scenario(store: Store) -> None:
        for full_s in (1.0, 5.0, 20.0):
            here = Here(full_s)
            ships = write_back(store, here, here)
            while not here.tried_s or here.tried_s[-1] < full_s:
                await ships.ship_due()
                while ships._shipping:  # noqa: ASYNC110 # the scenario's time is bounded
                    await asyncio.sleep(0)
                here.now_s += 0.25
            assert here.tried_s[-1] <= 2 * full_s + 1
            assert len(here.tried_s) < 10, "it leaves the disk alone"

    run(tmp_path, scenario)


def test_under_steady_writes_a_pass_ends_and_the_lag_is_the_age_of_the_oldest_pending_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:

    async def scenario(store: Store) -> None:
        here = Here(0.0)
        ships, oldest_ms = write_back(store, here, here, AdvancedSettings(job_page_rows=2)), [0]

        async def endless(after: tuple[int, str], limit: int) -> list[Unshipped]:
            """Return a page of a backlog in which two writes are shipped and two are added for each page."""
            oldest_ms[0] += limit if limit > 1 else 0
            assert oldest_ms[0] < 100, "the pass does not end"
            first_ms = max(after[0] + 1, oldest_ms[0])
            return [Unshipped(at_ms, f"p{at_ms}", SLOT, 1) for at_ms in range(first_ms, first_ms + limit)]

        async def written_at(path: str) -> Register:
            head = Head(1, False, "e", 0, "", int(path[1:]), b"", (), (), origin="o")
            return Register(Ballot(1, "n1"), Ballot(1, "n1"), head)

        monkeypatch.setattr(store.queries, "unshipped", endless)
        monkeypatch.setattr(store.registers, "read", written_at)
        await ships.ship_due()
        await ships.close()
        assert ships._oldest_ms == oldest_ms[0] > 2

    run(tmp_path, scenario)


LIFETIME_S = ArchiveSettings().request_lifetime_s


class Finalizer(Others):
    """A node double that finalizes every path, except that it raises the given error for the paths in `errors`."""

    def __init__(self, store: Store, errors: dict[str, Exception]) -> None:
        super().__init__(UNSHIPPED)
        self.errors = errors
        self.probed: list[str] = []
        self._store = store

    def first_live(self, nodes: object) -> str:
        return "n1"

    async def finalize(self, path: str, archived: int, waited_s: float) -> bool:
        self.probed.append(path)
        if path in self.errors:
            raise self.errors[path]
        finalize = partial(
            on_finalize, path=path, generation=archived, waited_s=waited_s, request_lifetime_s=LIFETIME_S, cause=""
        )
        return (await self._store.registers.apply(path, SLOT, finalize)).taken


async def ship_now(store: Store, *paths: str) -> None:
    """Write a second generation of each path, and record that the origin holds it."""
    for path in paths:
        await store.registers.apply(path, SLOT, accepting(path, 2))
        await store.registers.apply(path, SLOT, partial(on_confirm, path=path, generation=2, by="learned", cause=""))


async def unfinalized(store: Store) -> list[str]:
    return [path for path, _ in await store.queries.unfinalized("", 100)]


@pytest.mark.parametrize("error", [OriginRefused("access denied"), NoQuorum("two are down"), ValueError("a bug")])
def test_a_path_that_cannot_be_finalized_does_not_block_other_paths(tmp_path: Path, error: Exception) -> None:
    async def scenario(store: Store) -> None:
        await ship_now(store, "a", "b", "c")
        here = Finalizer(store, {"a": error})
        finalizer = write_back(store, here, here)
        await finalizer.finalize_due()
        assert not here.probed, "an older request may still arrive"
        here.now_s += LIFETIME_S
        await finalizer.finalize_due()
        assert await unfinalized(store) == ["a"]
        here.errors.clear()
        await finalizer.finalize_due()
        assert await unfinalized(store) == []

    run(tmp_path, scenario)


@pytest.mark.parametrize("error", [OriginUnavailable("no answer"), OriginThrottled("slow down")])
def test_a_finalization_pass_stops_when_the_origin_is_failing(tmp_path: Path, error: AmberioError) -> None:
    async def scenario(store: Store) -> None:
        concurrent = ["a" * (1 + number) for number in range(CONCURRENCY_MIN)]
        await ship_now(store, *concurrent, "b", "c")
        here = Finalizer(store, {"a": error})
        finalizer = write_back(store, here, here)
        await finalizer.finalize_due()
        here.now_s += LIFETIME_S
        with pytest.raises(type(error)):
            await finalizer.finalize_due()
        assert here.probed == concurrent

    run(tmp_path, scenario)


def test_all_paths_are_finalized_with_a_bounded_number_of_timers(tmp_path: Path) -> None:

    async def scenario(store: Store) -> None:
        await ship_now(store, *"abcde")
        here = Finalizer(store, {})
        finalizer = write_back(store, here, here, AdvancedSettings(grace_timers_max=2))
        while await unfinalized(store):
            await finalizer.finalize_due()
            assert len(finalizer._confirmed_since) <= 2
            here.now_s += LIFETIME_S
        assert here.probed == [*"abcde"]

    run(tmp_path, scenario)
