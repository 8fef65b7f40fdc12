"""The budget for documents is never exceeded or leaked, and no principal keeps another waiting."""

import asyncio
import tracemalloc
from dataclasses import dataclass, field

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.base.budget import WAITING_MAX, Loan
from impl.base.errors import DocumentTooLarge, Overloaded
from impl.base.request_scope import FREE_BYTES, LISTING_BYTES, DocumentBudget, request_scope, reserve, reserve_decoded
from impl.base.requester import CLIENT, Client
from impl.tests.waiting import run_in_idle_time

MIB = 2**20
ALICE, BOB = Client("10.0.0.1", "alice"), Client("10.0.0.1", "bob")


@dataclass
class SlowClient:
    """A client that keeps sending slowly and never finishes. If `is_stalled` is true, it sends nothing."""

    is_stalled: bool = False
    is_cancelled: bool = False
    displaced: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def waiting_since_s(self) -> float:
        return 0.0 if self.is_stalled else asyncio.get_running_loop().time()

    def give_way(self) -> None:
        self.displaced.set()


async def request(budget: DocumentBudget, client: Client, *steps_mib: int, peer: SlowClient | None = None) -> int:
    """Reserve memory in steps, and return the most bytes that the budget held after any step.

    If `peer` is given, the memory is held until that client is displaced.
    """
    CLIENT.set(client)
    most = 0
    with request_scope(budget, peer):
        for number, size_mib in enumerate(steps_mib):
            await reserve(str(number), size_mib * MIB)
            most = max(most, budget.held_bytes)
            await asyncio.sleep(0)
        if peer is not None:
            await peer.displaced.wait()
    return most


async def crowd(budget: DocumentBudget, clients: list[Client], is_stalled: bool = False) -> list[asyncio.Task[int]]:
    tasks = [asyncio.create_task(request(budget, each, 4, peer=SlowClient(is_stalled))) for each in clients]
    await asyncio.sleep(0)
    return tasks


@given(st.lists(st.lists(st.integers(0, 21), max_size=3), min_size=1, max_size=30))
def test_requests_of_one_account_all_finish_and_leave_a_share_free_however_they_grow(steps: list[list[int]]) -> None:
    async def check() -> None:
        budget = DocumentBudget(128 * MIB, wait_s=1)
        assert max(await asyncio.gather(*(request(budget, ALICE, *each) for each in steps))) <= 96 * MIB
        assert budget.held_bytes == 0

    run_in_idle_time(check())


@pytest.mark.parametrize(
    ("clients", "held_mib"),
    [
        ([Client(f"10.0.1.{n}", "alice") for n in range(100)], 32),
        ([Client(BOB.address)] * 100, 32),
        ([Client(f"10.0.1.{n}") for n in range(100)], 64),
    ],
    ids=["an account", "an address", "all anonymous clients"],
)
def test_many_requests_of_one_principal_stay_within_its_share_and_do_not_delay_another_account(
    clients: list[Client], held_mib: int
) -> None:
    async def check() -> None:
        budget = DocumentBudget(128 * MIB, wait_s=60)
        await crowd(budget, clients)
        assert (held_mib - 4) * MIB < budget.held_bytes <= held_mib * MIB
        budget.wait_s = 0
        await request(budget, BOB, 32)

    run_in_idle_time(check())


@pytest.mark.parametrize(
    ("accounts", "is_stalled", "newcomer", "displaces"),
    [("abcd", False, "e", True), ("abcd", False, "", False), ("a", False, "a", False), ("a", True, "a", True)],
)
def test_a_slow_request_is_displaced_for_an_account_with_less_or_if_it_is_stalled(
    accounts: str, is_stalled: bool, newcomer: str, displaces: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def check() -> None:
        budget = DocumentBudget(128 * MIB, wait_s=0.4)
        await crowd(budget, [Client("", account) for account in accounts * 8], is_stalled)
        (outcome,) = await asyncio.gather(request(budget, Client("", newcomer), 6), return_exceptions=True)
        assert isinstance(outcome, int if displaces else Overloaded)

    monkeypatch.setattr("impl.base.request_scope.GRACE_S", 0.01)
    run_in_idle_time(check())


def test_the_error_for_a_request_that_can_never_fit_names_the_setting_to_raise() -> None:
    with pytest.raises(DocumentTooLarge, match=r"limits\.documents_bytes_max"):
        asyncio.run(request(DocumentBudget(128 * MIB, wait_s=1), ALICE, 40, 40))


@pytest.mark.parametrize("item", [b"[[[[[]]]]]", b"{}", b'{"a":{"b":{}}}', b'"ab"', b"1.5", b"[0]"])
def test_the_reservation_for_json_covers_what_decoding_it_allocates(item: bytes) -> None:
    async def reserved_bytes() -> int:
        with request_scope(budget := DocumentBudget(128 * MIB, wait_s=1)):
            await reserve_decoded(document)
            return budget.held_bytes + FREE_BYTES

    document = b"[" + b",".join([item] * 20_000) + b"]"
    tracemalloc.start()
    msgspec.json.decode(document)
    allocated_bytes = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert allocated_bytes <= asyncio.run(reserved_bytes())


def test_accounts_that_cannot_be_displaced_leave_space_for_a_listing() -> None:
    async def check() -> None:
        budget = DocumentBudget(128 * MIB, wait_s=0)
        for account, size_mib in zip("abcd", (64, 63, 48, 16), strict=True):
            budget.take_now(Loan(budget, Client("", account), lambda: False), size_mib * MIB)
        await request(budget, BOB, LISTING_BYTES // MIB)

    run_in_idle_time(check())


def test_anonymous_clients_cannot_fill_the_places_for_requests_by_waiting() -> None:
    async def check() -> None:
        tasks = await crowd(DocumentBudget(128 * MIB, wait_s=60), [Client(str(n)) for n in range(WAITING_MAX + 20)])
        assert [type(each.exception()) for each in tasks if each.done()] == [Overloaded] * 4

    run_in_idle_time(check())
