"""The rule by which accounts and origins share a node's requests, memory and dirty bytes. Pure.

A holder may take more only while it holds less than seven eighths of what the other holders leave. A lone holder thus
gets most of a resource, a newcomer always finds some of it free, and busy holders converge on equal shares. This is the
dynamic threshold of Choudhury and Hahne ("Dynamic Queue Length Thresholds for Shared-Memory Packet Switches", 1998).

The rule applies to each account, to each origin, and to each origin within the share of an account. For example, of
1,024 requests, a lone account gets 896. If one of its origins stalls, that origin gets 784 of the 896.
"""

from typing import Final

import msgspec

SHARE: Final = 7 / 8
GUARANTEED_SHARE: Final = 1 / 64
"""The fraction of a resource that a holder may always use, even when others have exceeded their shares."""


class Holder(msgspec.Struct, frozen=True, order=True, gc=False):
    """The account and origin id to which a share of a resource belongs. All anonymous clients are the account ""."""

    account: str = ""
    origin: str = ""


def share_of(capacity: float, held_by_others: int) -> float:
    """Return the amount of a resource that one holder may have: seven eighths of what the others leave."""
    return SHARE * (capacity - held_by_others)


class Shares:
    """A ledger of how much of one resource each account and origin holds. The caller enforces any total limit."""

    def __init__(self) -> None:
        self.total = 0
        self._held: dict[Holder | tuple[str | None, str | None], int] = {}
        """The amounts held, by holder. In a key (account, origin), None stands for the sum over all of them."""

    def add(self, holder: Holder, amount: int) -> None:
        """Record that a holder has taken this amount, or has released it if the amount is negative."""
        self.total += amount
        for key in (holder, (holder.account, None), (None, holder.origin)):
            if left := self._held.pop(key, 0) + amount:
                self._held[key] = left

    def held_by(self, holder: Holder) -> int:
        """Return the amount that a holder has."""
        return self._held.get(holder, 0)

    def may_take(self, holder: Holder, capacity: float) -> bool:
        """Return whether a holder is below its share of a resource of this size."""
        own = self._held.get(holder, 0)
        of_origin = self._held.get((None, holder.origin), 0) if holder.origin else own
        if of_origin < GUARANTEED_SHARE * capacity:
            return True
        of_account = self._held.get((holder.account, None), 0)
        account_share = share_of(capacity, self.total - of_account)
        if not holder.origin:
            return of_account < account_share
        return own < share_of(account_share, of_account - own) and of_origin < share_of(
            capacity, self.total - of_origin
        )
