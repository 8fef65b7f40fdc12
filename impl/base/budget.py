"""Memory, or any other counted resource, that all requests share, so that no client can take it all.

A slow client must not decide how long others wait. So a request for more than is free waits for a bounded time, and the
client that holds the least is served first. Meanwhile, holders are asked to release memory that only waits for their
own clients: a download drops the part that its client does not read, and fetches it again later; an upload sends what
it has. Memory that waits for an origin may not be recallable, so each account and each origin also has to stay within
its fair share (shares.py).
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Final

from impl.base.errors import Overloaded
from impl.base.requester import CLIENT, Client
from impl.base.shares import Shares, share_of

TIMEOUT_S: Final = 0.05
"""How long a request waits before holders are asked to release memory."""
WAITING_MAX: Final = 256
"""The requests of one account, or of all anonymous clients, that may wait: they count against `limits.requests_max`."""
HEADROOM: Final = 8
"""The last eighth of a CappedBudget is for accounts that stay within an eighth of their share."""


class Loan:
    """One holder's share of a Budget. `recall` asks for it back, and returns whether it will be released soon.

    `is_stalled`: has the holder's client stopped sending or reading?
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
        """Take this many more bytes. Raises Overloaded if they do not become free within `wait_s`."""
        if not self._budget.take_now(self, size_bytes):
            await self._budget.take(self, size_bytes, wait_s)

    def take_now(self, size_bytes: int) -> bool:
        """Take this many more bytes, if they are free and no other request waits; False if not."""
        return self._budget.take_now(self, size_bytes)

    def hand_over(self) -> "Loan":
        """Move all of it to a new loan, which is released soon without being recalled."""
        other = Loan(self._budget, self.client, lambda: True)
        self._budget.move(self, other)
        return other

    def give_back(self) -> None:
        """Release all of it."""
        self._budget.give_back(self)


class _Waiter:
    def __init__(self, loan: Loan, size_bytes: int) -> None:
        self.loan = loan
        self.size_bytes = size_bytes
        self.granted: asyncio.Future[None] = asyncio.get_running_loop().create_future()


class Budget:
    """A limited amount of memory. `what` names its unit and purpose in errors."""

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
        """An empty loan for the client that is being served."""
        return Loan(self, CLIENT.get(), recall)

    def take_now(self, loan: Loan, size_bytes: int) -> bool:
        """Lend this many bytes if no other request waits and they fit; False if not."""
        if any(self._eligible()) or not self._fits(size_bytes) or not self._is_eligible(loan, size_bytes):
            return False
        self._lend(loan, size_bytes)
        return True

    async def take(self, loan: Loan, size_bytes: int, wait_s: float) -> None:
        """Lend this many bytes once they fit. Raises Overloaded after `wait_s`."""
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
        """Transfer the bytes of `loan` to `other`."""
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
        """May this client have more at all? If not, its request holds up no other."""
        holder = loan.client.holder
        return self._shares.held_by(holder) == loan.size_bytes or self._shares.may_take(holder, self._bytes_max)

    def _eligible(self) -> Iterator[_Waiter]:
        return (waiter for waiter in self._waiting if self._is_eligible(waiter.loan, waiter.size_bytes))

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
        """Serve waiting requests, the client that holds the least first; smaller requests do not overtake it."""
        while first := min(self._eligible(), key=self._share, default=None):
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
    """A budget of which a principal holds at most `share`, and all anonymous clients together at most half.

    The oldest loan of a principal may exceed the share, so that loans which grow in steps cannot deadlock. A recall
    fails the holder's request, so it is made only for a principal that holds less, or if the holder is stalled.
    Each origin gets a fair share of the principal's share.
    """

    def __init__(self, total: int, share: int, what: str, waiting_max: int = WAITING_MAX) -> None:
        super().__init__(total, what)
        self.share = share
        self._waiting_max = waiting_max
        self._of_principal: dict[str, dict[Loan, None]] = {}
        self._held_by: Counter[str] = Counter()

    async def take(self, loan: Loan, size_bytes: int, wait_s: float) -> None:
        """As in `Budget`, but a new loan is refused immediately if too many of its account are waiting."""
        waiting = sum(each.loan.client.account == loan.client.account for each in self._waiting)
        if waiting >= self._waiting_max and not loan.size_bytes:
            raise Overloaded(f"{waiting} requests of this client are waiting for {self._what}; slow down")
        await super().take(loan, size_bytes, wait_s)

    def charge(self, loan: Loan, size_bytes: int) -> bool:
        """Set a loan to memory that is allocated already, without waiting. False, and no change, if that is too much.

        The principal may reach twice its share. One that has no other loan is never refused.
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
