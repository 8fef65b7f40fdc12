"""Budgets that divide memory, or any other counted resource, among requests so that no client can take it all.

A slow client must not determine how long others wait. A request for more than is free therefore waits for a bounded
time, and the client that holds the least is served first. Meanwhile, the budget *recalls* memory that is only waiting
for slow clients. For example, a download drops the part that its client is not reading, and fetches it again later, and
an upload passes on the bytes that it has received. Memory that waits for an origin cannot always be recalled, so each
account and each origin must also stay within its fair share (shares.py).
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Final

from impl.base.errors import Overloaded
from impl.base.requester import CLIENT, Client
from impl.base.shares import Holder, Shares, share_of

TIMEOUT_S: Final = 0.05
"""The time for which a request waits before the budget asks holders to release memory."""
WAITING_MAX: Final = 256
"""The maximum number of waiting requests of one account, or of all anonymous clients together.

Waiting requests count against `limits.requests_max`, so they need a bound.
"""
HEADROOM: Final = 8
"""The divisor that reserves the last 1/8 of a CappedBudget for accounts that use at most 1/8 of their share."""


class Loan:
    """The amount that one holder has taken from a `Budget`. The holder must release it with `give_back`.

    Args:
        recall: Called when other requests need the memory. Returns whether the holder will release it soon.
        is_stalled: Returns whether the holder's client has stopped sending or reading.
    """

    def __init__(
        self,
        budget: "Budget",
        client: Client,
        recall: Callable[[], bool],
        is_stalled: Callable[[], bool] = lambda: False,
    ) -> None:
        self.is_stalled = is_stalled
        self.size_bytes = 0
        self.client = client
        self.recall = recall
        self._budget = budget

    async def take(self, size_bytes: int, wait_s: float) -> None:
        """Add bytes to the loan, waiting if necessary. Raises Overloaded if they are not granted within `wait_s`."""
        if not self._budget.take_now(self, size_bytes):
            await self._budget.take(self, size_bytes, wait_s)

    def take_now(self, size_bytes: int) -> bool:
        """Add bytes to the loan if the budget can grant them without waiting, and return whether it did."""
        return self._budget.take_now(self, size_bytes)

    def hand_over(self) -> "Loan":
        """Move all bytes to a new loan, and return it. Its holder must release it soon, without being asked."""
        other = Loan(self._budget, self.client, lambda: True)
        self._budget.move(self, other)
        return other

    def give_back(self) -> None:
        """Return all bytes of the loan to the budget. The loan can be used again afterwards."""
        self._budget.give_back(self)


class _Waiter:
    def __init__(self, loan: Loan, size_bytes: int) -> None:
        self.loan = loan
        self.holder = loan.client.holder
        self.size_bytes = size_bytes
        self.granted: asyncio.Future[None] = asyncio.get_running_loop().create_future()


class Budget:
    """A limited amount of memory, or of another counted resource, that requests borrow through `Loan` objects.

    `what` names the unit and purpose in error messages, as in "bytes for downloads". A request for more than
    `bytes_max` is granted only while nothing else is on loan.
    """

    def __init__(self, bytes_max: int, what: str) -> None:
        self.held_bytes = 0
        self._bytes_max = bytes_max
        self._what = what
        self._loans: dict[Loan, None] = {}
        self._of_address: dict[str, int] = {}
        self._of_account: dict[str, int] = {}
        self._shares = Shares()
        self._waiting: list[_Waiter] = []
        self._is_recalling = False

    def loan(self, recall: Callable[[], bool]) -> Loan:
        """Return an empty loan for the current client. The budget calls `recall` to ask for the memory back."""
        return Loan(self, CLIENT.get(), recall)

    def take_now(self, loan: Loan, size_bytes: int) -> bool:
        """Add bytes to a loan without waiting, and return whether that was possible.

        The bytes must be free, the client must be within its fair share, and no eligible request may be waiting.
        """
        must_queue = self._waiting and any(self._eligible())
        if must_queue or not self._fits(size_bytes) or not self._is_eligible(loan, size_bytes):
            return False
        self._lend(loan, size_bytes)
        return True

    async def take(self, loan: Loan, size_bytes: int, wait_s: float) -> None:
        """Wait until the bytes can be granted, and add them to a loan. Raises Overloaded after `wait_s`."""
        waiter = _Waiter(loan, size_bytes)
        self._waiting.append(waiter)
        self._recall_later()
        try:
            await asyncio.wait((waiter.granted,), timeout=wait_s)
        except asyncio.CancelledError:
            if waiter.granted.done():
                self._change(loan, -size_bytes)
            raise
        finally:
            if not waiter.granted.done():
                self._waiting.remove(waiter)
            self._grant()
        if not waiter.granted.done():
            raise Overloaded(
                f"{self.held_bytes} of the {self._bytes_max} {self._what} are in use, and none became free for this "
                f"client in {wait_s:g} s; slow down"
            )

    def move(self, loan: Loan, other: Loan) -> None:
        """Transfer all bytes of `loan` to `other`, which must be an empty loan of the same client."""
        self._loans.pop(loan, None)
        self._loans[other] = None
        other.size_bytes, loan.size_bytes = loan.size_bytes, 0

    def give_back(self, loan: Loan) -> None:
        """Release a loan, and serve waiting requests."""
        self._change(loan, -loan.size_bytes)
        self._grant()

    def _fits(self, size_bytes: int) -> bool:
        return not self.held_bytes or self.held_bytes + size_bytes <= self._bytes_max

    def _is_eligible(self, loan: Loan, size_bytes: int) -> bool:
        """Return whether a loan may grow within its client's fair share. An ineligible request delays no others."""
        return loan.size_bytes >= self._smallest_growing_loan(loan.client.holder)

    def _eligible(self) -> Iterator[_Waiter]:
        # This runs for every chunk of every body while hundreds of requests wait, so it computes each share only once.
        smallest = {holder: self._smallest_growing_loan(holder) for holder in {each.holder for each in self._waiting}}
        return (waiter for waiter in self._waiting if waiter.loan.size_bytes >= smallest[waiter.holder])

    def _smallest_growing_loan(self, holder: Holder) -> int:
        """Return the minimum size in bytes at which a loan of this holder may take more memory.

        Within the holder's fair share, any loan may grow. Beyond it, a loan may grow only if it is the only one.
        """
        held_bytes = self._shares.held_by(holder)
        return held_bytes if held_bytes and not self._shares.may_take(holder, self._bytes_max) else 0

    def _lend(self, loan: Loan, size_bytes: int) -> None:
        self._loans[loan] = None
        self._change(loan, size_bytes)

    def _change(self, loan: Loan, more_bytes: int) -> None:
        self.held_bytes += more_bytes
        loan.size_bytes += more_bytes
        self._shares.add(loan.client.holder, more_bytes)
        if not loan.size_bytes:
            self._loans.pop(loan, None)
        for held, name in ((self._of_address, loan.client.address), (self._of_account, loan.client.account)):
            left = held.get(name, 0) + more_bytes
            if left:
                held[name] = left
            else:
                held.pop(name, None)

    def _grant(self) -> None:
        """Grant waiting requests, starting with the client that holds the least, until one does not fit."""
        while self._waiting and (first := min(self._eligible(), key=self._share, default=None)):
            if not self._fits(first.size_bytes):
                return
            self._waiting.remove(first)
            self._lend(first.loan, first.size_bytes)
            first.granted.set_result(None)

    def _share(self, waiter: _Waiter) -> int:
        client = waiter.loan.client
        return self._of_address.get(client.address, 0) + self._of_account.get(client.account, 0)

    def _recall_later(self) -> None:
        if not self._is_recalling:
            self._is_recalling = True
            asyncio.get_running_loop().call_later(TIMEOUT_S, self._recall)

    def _recall(self) -> None:
        self._is_recalling = False
        if self._waiting:
            self._recall_loans()
        if self._waiting:
            self._recall_later()

    def _recall_loans(self) -> None:
        """Recall as much as requests are waiting for, the largest loans first."""
        wanted_bytes = sum(waiter.size_bytes for waiter in self._waiting)
        for loan in sorted(self._loans, key=lambda loan: -loan.size_bytes):
            if wanted_bytes <= 0:
                break
            size_bytes = loan.size_bytes
            if loan.recall():
                wanted_bytes -= size_bytes


class CappedBudget(Budget):
    """A budget that limits each principal, which is an account or an anonymous client's address, to `share`.

    All anonymous clients together get at most half of the total, and each origin gets a fair part of its principal's
    share. The oldest loan of a principal may exceed the share, so that loans which grow in steps cannot deadlock.

    A recall makes the holder's request fail. A loan is therefore recalled only if its client is stalled, or in favour
    of a principal that holds less.
    """

    def __init__(self, total: int, share: int, what: str, waiting_max: int = WAITING_MAX) -> None:
        super().__init__(total, what)
        self.share = share
        self._waiting_max = waiting_max
        self._of_principal: dict[str, dict[Loan, None]] = {}
        self._held_by: Counter[str] = Counter()

    async def take(self, loan: Loan, size_bytes: int, wait_s: float) -> None:
        """Wait until the bytes can be granted, and add them to a loan.

        Raises:
            Overloaded: `wait_s` has passed, or the loan is empty and its account has too many waiting requests.
        """
        waiting = sum(each.loan.client.account == loan.client.account for each in self._waiting)
        if waiting >= self._waiting_max and not loan.size_bytes:
            raise Overloaded(f"{waiting} requests of this client are waiting for {self._what}; slow down")
        await super().take(loan, size_bytes, wait_s)

    def charge(self, loan: Loan, size_bytes: int) -> bool:
        """Set a loan to the size of memory that is already allocated, and return whether that was allowed.

        This method never waits. Growth is refused, leaving the loan unchanged, if the budget is exhausted or the
        principal's other loans have reached twice its share. A principal without other loans is never refused.
        """
        others = self._held_by[loan.client.principal] - loan.size_bytes
        if size_bytes > loan.size_bytes and others and (others >= 2 * self.share or self.held_bytes >= self._bytes_max):
            return False
        self._lend(loan, size_bytes - loan.size_bytes)
        self._grant()
        return True

    def _change(self, loan: Loan, more_bytes: int) -> None:
        super()._change(loan, more_bytes)
        principal = loan.client.principal
        self._held_by[principal] += more_bytes
        self._of_principal.setdefault(principal, {})[loan] = None
        if not loan.size_bytes:
            del self._of_principal[principal][loan]
        if not self._held_by[principal]:
            del self._held_by[principal], self._of_principal[principal]

    def _is_eligible(self, loan: Loan, size_bytes: int) -> bool:
        anonymous = 0 if loan.client.account else self._of_account.get("", 0)
        is_over_half = anonymous > loan.size_bytes and anonymous + size_bytes > self._bytes_max // 2
        is_modest = loan.client.account and self._held_by[loan.client.principal] + size_bytes <= self.share // HEADROOM
        needs_headroom = (
            self.held_bytes and self.held_bytes + size_bytes > self._bytes_max - self._bytes_max // HEADROOM
        )
        return not is_over_half and bool(is_modest or not needs_headroom) and self._is_within_share(loan, size_bytes)

    def _eligible(self) -> Iterator[_Waiter]:
        return (waiter for waiter in self._waiting if self._is_eligible(waiter.loan, waiter.size_bytes))

    def _is_within_share(self, loan: Loan, size_bytes: int) -> bool:
        principal = loan.client.principal
        oldest = next(iter(self._of_principal.get(principal, ())), loan)
        held = self._held_by[principal]
        of_origin = min(self._shares.held_by(loan.client.holder), held) if loan.client.origin else 0
        is_origin_within = not of_origin or of_origin + size_bytes <= share_of(self.share, held - of_origin)
        return loan is oldest or (held + size_bytes <= self.share and is_origin_within)

    def _recall_loans(self) -> None:
        """Recall one loan for each principal that waits."""
        richest_first = sorted(self._loans, key=lambda loan: -self._held_by[loan.client.principal])
        for waiter in {each.loan.client.principal: each for each in reversed(self._waiting)}.values():
            any(loan.recall() for loan in richest_first if self._yields_to(loan, waiter))

    def _yields_to(self, loan: Loan, waiter: _Waiter) -> bool:
        holder, wanting = loan.client, waiter.loan.client
        if holder.principal == wanting.principal:
            return loan.is_stalled()
        if not self._is_within_share(waiter.loan, waiter.size_bytes) or (holder.account and not wanting.account):
            return False
        return (
            loan.is_stalled() or self._held_by[holder.principal] > self._held_by[wanting.principal] + waiter.size_bytes
        )
