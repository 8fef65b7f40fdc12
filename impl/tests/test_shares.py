"""Fair shares of requests and memory, and the end of reads whose clients have left."""

import asyncio
from unittest.mock import Mock, patch

import pytest

from impl.api.http.admission import InProgress
from impl.base.budget import Budget, CappedBudget, Loan
from impl.base.errors import Overloaded
from impl.base.request_scope import DocumentBudget, request_scope, unless_client_leaves
from impl.base.requester import ARRIVAL, Arrival, Client
from impl.base.shares import Holder, Shares
from impl.origin.remote.client.link import Bandwidth
from impl.tests.waiting import LoopClock, run_in_idle_time

CAPACITY = 1024


def fill(shares: Shares, holder: Holder) -> int:
    while shares.may_take(holder, CAPACITY):
        shares.add(holder, 1)
    return shares.held_by(holder)


def test_neither_an_origin_nor_an_account_can_use_up_the_whole_capacity() -> None:
    shares, holders = Shares(), (Holder("bob", "slow"), Holder("bob"), Holder("alice"))
    assert [fill(shares, holder) for holder in holders] == [784, 112, 112]


def test_many_accounts_together_do_not_exceed_the_share_of_their_origin() -> None:
    shares = Shares()
    assert sum(fill(shares, Holder(account, "slow")) for account in "abcdefghij") == 896


def test_a_holder_that_exceeds_the_whole_capacity_locks_nobody_out() -> None:
    shares = Shares()
    shares.add(Holder("bob", "slow"), 2 * CAPACITY)
    assert fill(shares, Holder("bob", "other")) == 16


@pytest.mark.parametrize("other", [Client("", "bob"), Client("", "bob", "other"), Client("", "alice")])
@pytest.mark.parametrize("is_capped", [False, True])
def test_requests_for_one_slow_origin_cannot_use_up_the_memory_budget(other: Client, is_capped: bool) -> None:
    budget = CappedBudget(CAPACITY, CAPACITY // 4, "bytes") if is_capped else Budget(CAPACITY, "bytes")
    while Loan(budget, Client("", "bob", "slow"), lambda: False).take_now(16):
        pass
    assert Loan(budget, other, lambda: False).take_now(16)


def test_a_share_is_not_computed_again_for_each_waiting_request() -> None:
    async def computations_for_one_grant(waiting: int) -> int:
        budget = Budget(CAPACITY, "bytes")
        holding, *others = (Loan(budget, Client(str(number), "bob"), lambda: False) for number in range(1 + waiting))
        assert holding.take_now(CAPACITY)
        takes = [asyncio.create_task(loan.take(CAPACITY, wait_s=60)) for loan in others]
        await asyncio.sleep(0)
        with patch.object(Shares, "may_take", autospec=True, side_effect=Shares.may_take) as may_take:
            holding.give_back()
            await takes[0]
        return may_take.call_count

    assert asyncio.run(computations_for_one_grant(200)) == asyncio.run(computations_for_one_grant(2))


def test_within_a_full_share_a_slow_request_gives_way_to_an_address_with_fewer() -> None:
    requests, anonymous = InProgress(8), Holder()
    slow = [Mock(client=Client("greedy"), waiting_since_s=since_s) for since_s in range(7)]
    for request in slow:
        requests.claim(request, anonymous)
    with pytest.raises(Overloaded):
        requests.claim(Mock(client=Client("greedy")), anonymous)
    requests.claim(Mock(client=Client("modest")), anonymous)
    assert [request for request in slow if request.give_way.called] == slow[:1]


@pytest.mark.parametrize("unless", ["", "it stays", "it writes", "others wait", "the request has ended"])
def test_a_wait_is_cancelled_when_its_client_leaves(unless: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async def wait() -> object:
        ARRIVAL.set(Arrival(1, "PUT" if unless == "it writes" else "GET"))
        with request_scope(DocumentBudget(CAPACITY, 0), Mock(is_cancelled=unless != "it stays")) as scope:
            if unless == "the request has ended":
                scope.close()
            waiting = unless_client_leaves(asyncio.sleep(0.05, b""), is_shared=lambda: unless == "others wait")
            return (await asyncio.gather(waiting, return_exceptions=True))[0]

    monkeypatch.setattr("impl.base.request_scope.CANCEL_CHECK_S", 0.01)
    assert isinstance(run_in_idle_time(wait()), bytes if unless else Overloaded)


def test_a_cancelled_transfer_gives_its_bandwidth_back() -> None:
    async def check() -> None:
        bandwidth = Bandwidth(LoopClock())
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(bandwidth.spend(10**6, 1000), 0.01)
        await asyncio.wait_for(bandwidth.spend(1, 1000), 0.1)

    run_in_idle_time(check())
