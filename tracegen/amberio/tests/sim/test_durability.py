"""The durability report is right about objects that change during a count, and about all versions of an object."""

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from impl.base.model import Ballot
from impl.node.membership.calls import DiskCopies, RowCopies, RowCopy
from impl.node.membership.inventory import Inventory
from impl.node.membership.ledger import CHECKS_MAX, Ledger, LedgerEntry, OriginCopy, StripeHealth, Survives, combined
from impl.origin.exclusive.eviction.restorer import Restorer
from tracegen.amberio.cluster.scripting import until
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case
from tracegen.amberio.targets.incidents import run
from tracegen.amberio.targets.incidents.evictions import EVICTING
from tracegen.amberio.targets.incidents.origin import ONE, THREE
from tracegen.amberio.targets.incidents.site import Incident, IncidentSite

pytestmark = pytest.mark.gate


@pytest.mark.deep
@pytest.mark.parametrize("overwrites", [2, CHECKS_MAX])
def test_an_object_that_is_replaced_and_evicted_during_a_count_is_not_lost(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, overwrites: int
) -> None:
    races = [(asyncio.Event(), asyncio.Event()) for _ in range(overwrites)]
    remaining, verify = iter(races), Restorer.verify

    async def verify_late(restorer: Restorer, path: str, generation: int) -> bool:
        if race := next(remaining, None):
            has_read_rows, is_replaced = race
            has_read_rows.set()
            await is_replaced.wait()
        return await verify(restorer, path, generation)

    async def put_and_evict(site: IncidentSite) -> None:
        await site.put("a")
        await until("it is evicted", lambda: not site.holders("a"))

    async def script(site: IncidentSite) -> None:
        await put_and_evict(site)
        counting = asyncio.create_task(site.operator.count_copies("n1"))
        for has_read_rows, is_replaced in races:
            await has_read_rows.wait()
            await put_and_evict(site)
            is_replaced.set()
        totals = await counting
        assert (totals["lost"], totals["short"]) == (0, 0)
        unchecked = sum(kind["unchecked"] for kind in totals["kinds"].values())
        assert (totals["kinds"]["origin"]["total"], unchecked) == ((1, 0) if overwrites < CHECKS_MAX else (0, 1))

    monkeypatch.setattr(Restorer, "verify", verify_late)
    monkeypatch.setattr(run, "INCIDENTS", {"replaced": Incident(script, ONE, EVICTING)})
    assert run_case(Case(1, "incidents", "replaced"), tmp_path).found == ()


def test_a_corrupt_row_is_no_lost_object_if_the_other_replicas_know_of_none(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """A replica can still have the row of a deletion that the others have collected."""
    page = Inventory._page

    async def page_with_corrupt_row(inventory: Inventory, after: str) -> RowCopies:
        rows = await page(inventory, after)
        return replace(rows, corrupt=("collected",)) if inventory._context.topology.node_id == "n3" else rows

    async def script(site: IncidentSite) -> None:
        await site.put("a")
        assert (await site.operator.count_copies("n1"))["lost"] == 0

    monkeypatch.setattr(Inventory, "_page", page_with_corrupt_row)
    monkeypatch.setattr(run, "INCIDENTS", {"collected": Incident(script, THREE)})
    assert run_case(Case(1, "incidents", "collected"), tmp_path).found == ()


def test_the_entry_of_an_object_shows_the_worst_damage_of_any_version() -> None:
    nodes = ("n1", "n2", "n3")
    whole = StripeHealth("rs 2+1", 3, 3, 1, nodes, Survives(1, 1))
    weak = StripeHealth("rs 2+1", 3, 2, 0, nodes[:2], Survives(0, 0))
    head = LedgerEntry("a", 0, nodes, (), whole, OriginCopy("verified", is_needed=True), DiskCopies(2, 2))
    version = LedgerEntry("older", 0, nodes[:2], ("n3",), weak, OriginCopy("damaged", "gone"), DiskCopies(1, 2))
    assert combined(head, version) == LedgerEntry(
        "a", 0, nodes[:2], ("n3",), weak, OriginCopy("damaged", "gone", is_needed=True), DiskCopies(1, 2)
    )


def test_the_origin_is_needed_if_a_register_is_evicted_while_its_copy_there_is_verified() -> None:
    ledger = AsyncMock(_copies=lambda *_: {"n1": RowCopy(Ballot(2, "n1"), True, 0, ())})
    ledger._at_origin.return_value, ledger._holding.return_value = OriginCopy("verified"), ("n1",)
    entry = asyncio.run(Ledger._with_origin(ledger, LedgerEntry("a", 0, ("n1",), ()), 1, repairs=False))
    assert entry.origin is not None and entry.origin.is_needed
