"""The pure rules for the order in which a bucket's writes reach its origin. Spec: Order.tla.

A client orders its requests so that a crash is harmless. Write-back keeps the part of that order which protects data.
An *earlier* write is one that was acknowledged in the same bucket before the change began.

    change                        waits for every earlier     later changes wait for it as
    put of a new key              nothing                     a new key
    conditional creation          new key                     a new key
    copy over an object           new key                     a new key
    put after a queued deletion   new key (of the deletion)   a new key
    any other overwrite           new key                     an overwrite, for which a later version may stand in
    deletion                      new key and overwrite       nothing

Each queued write has a *stamp*, a logical time. An *exact* stamp is above those of all earlier writes, and costs a
round trip to the nodes. A change may be shipped once no write that it waits for is queued below an exact stamp. A
change without one gets it when it is due, and then also waits for some later writes.

No changes wait in a circle: a new key waits only for new keys with lower stamps, and the other writes only for higher
ranks. This needs two rules. A new key that waits must have an exact stamp. And the writes of one path are shipped in
turn, so a new key replaces any queued write of a lower rank before it.

A head *keeps* the replaced heads that must still be shipped, oldest first. With the head, they are its *chain*. A kept
head is released by consensus before the next one is shipped, so that no node sends it again afterwards.
"""

from collections.abc import Sequence
from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from impl.base.model import Head, Order, Rank, Register, attribute
from impl.protocol.lineage import is_first
from impl.protocol.versions import ENTRY

INLINE_MAX: Final = 4
"""The number of kept heads above which a head spills some into registers of their own."""

Kind = Literal["put", "conditional", "amendment", "removal"]
"""What a write does to its object. An amendment leaves the current body as it is."""


class Queueing(msgspec.Struct, frozen=True):
    """The fields of a write that decide its place in the order of shipping."""

    stamp: int = 0
    is_exact: bool = False
    is_write_back: bool = False
    """Whether the write is acknowledged before it is shipped, so that later changes must wait for it."""
    is_copy: bool = False
    is_log_entry: bool = False
    """Whether a put counts as conditional because of its key; see `is_log_entry`."""
    shipped: int = 0
    """A generation of the path that the origin is known to have had."""
    refused: int = 0
    """A generation of the path that is quarantined because the origin refuses it, or 0."""


def is_log_entry(path: str) -> bool:
    """Return whether a path is in the log of a Delta table.

    A checkpoint there is written by a plain put, and yet readers take it for a commit as soon as they list it.
    """
    return "/_delta_log/" in path


def order_of(head: Head) -> Order:
    """Return a head's place in the order of shipping.

    It is derived for heads that store none: the registers of versions, and the heads of releases before 1.3.
    """
    if head.order is not None:
        return head.order
    entry, at_ms = attribute(head.attributes, ENTRY), head.updated_at_ms
    if head.deleted or entry.endswith("marker"):
        return Order(at_ms, at_ms, at_ms, Rank.REMOVAL, Rank.OVERWRITE)
    if not entry and is_first(head):
        return Order(at_ms, at_ms, at_ms, Rank.NEW_KEY, None)
    return Order(at_ms, at_ms, at_ms, Rank.OTHER if entry else Rank.OVERWRITE, Rank.NEW_KEY)


def unshipped(head: Head | None, shipped: int) -> tuple[Head, ...]:
    """Return the chain of a head from its first entry that the origin may lack. The origin has had `shipped`."""
    if head is None or not head.origin or head.is_imported or head.generation <= shipped:
        return ()
    chain = (*head.kept, head)
    while chain[0].generation <= shipped and not order_of(chain[0]).is_spilled:  # it stands for later heads, too
        chain = chain[1:]
    return chain


def position(register: Register) -> int:
    """Return the stamp under which a register is in its node's queue. The register must wait for its origin."""
    return order_of(unshipped(register.head, register.archived)[0]).since


def oldest_stamp(register: Register, rank: Rank) -> int | None:
    """Return the lowest stamp of a register's unshipped writes that have at least this rank, or None (spec: Holds)."""
    for entry in unshipped(register.head, register.archived) if register.accepted else ():
        if (order := order_of(entry)).rank >= rank:
            return order.stamp if rank == Rank.NEW_KEY else order.since
    return None


def highest_stamp(head: Head | None) -> int:
    """Return the highest stamp in a head's chain, or 0 if the head is not shipped anywhere."""
    return order_of(head).stamp if head is not None and head.origin and not head.is_imported else 0


def due(head: Head) -> Head:
    """Return the entry of a head's chain that must be shipped next."""
    if not head.kept:
        return head
    return replace(head.kept[0], origin=head.origin, origin_etag=head.origin_etag, blind_since=head.blind_since)


def needs_seal(head: Head, is_slow: bool) -> bool:
    """Return whether a head may never be shipped, or hold deletions back forever, unless it is kept when replaced.

    That is so if it has replaced a queued write itself, or if its upload `is_slow`.
    """
    order = order_of(head)
    if head.deleted or order.is_sealed or attribute(head.attributes, ENTRY):
        return False
    return (order.is_merged and order.rank >= Rank.OVERWRITE) or (is_slow and order.rank != Rank.NEW_KEY)


# -- changes of a head


def queued(terms: Queueing, kind: Kind, found: Head | None, head: Head) -> Head:
    """Return a new head that has an origin, with its place in the order and the heads that it keeps (spec: Write)."""
    if head.is_imported:
        return head
    chain = list(unshipped(found, terms.shipped))
    last = order_of(chain[-1]) if chain else None
    if kind == "amendment" and last is not None and not last.is_sealed:
        return replace(head, order=replace(last, is_merged=True), kept=tuple(chain[:-1]))
    if found is not None and chain:
        chain[-1] = _as_kept(found)
        if terms.refused == found.generation and not order_of(chain[0]).is_spilled:
            chain[0] = _given_up(chain[0])
    return _with_chain([*chain, replace(head, order=_order(terms, kind, found, head, last))])


def assigned(head: Head, is_write_back: bool) -> Head:
    """Return the head with a place in the order, after it has been given an origin, or has lost it."""
    if not head.origin:
        return replace(head, order=None, kept=())
    at_ms = head.updated_at_ms
    if head.deleted or head.order is not None or attribute(head.attributes, ENTRY):
        return head
    return replace(head, order=Order(at_ms, at_ms, at_ms, Rank.NEW_KEY if is_write_back else Rank.OTHER, None))


def replacing(head: Head, generation: int) -> Head | None:
    """Return the head after the probe for this generation has found an earlier version (spec: FindObject).

    If that generation is still the next to be shipped, it waits as an overwrite. If another one is, which does not
    wait, the result is None: the origin must be probed again.
    """
    first, *rest = (*head.kept, replace(head, kept=()))
    if (order := order_of(first)).awaits is not None:
        return head
    if first.generation != generation:
        return None
    rank = order.rank if order.is_exact else min(order.rank, Rank.OVERWRITE)
    return _with_chain([replace(first, order=replace(order, rank=rank, awaits=Rank.NEW_KEY)), *rest])


def sealed(head: Head) -> Head:
    """Return a head that will be kept when it is replaced (spec: Seal)."""
    if head.deleted or not head.origin or head.is_imported:
        return head
    return replace(head, order=replace(order_of(head), is_sealed=True))


def without_kept(head: Head, generation: int, successor: Head | None) -> Head:
    """Return the head without its first kept head, if that has this generation (spec: Release).

    `successor` is the stub of the next entry of the chain if the first is spilled, and otherwise None.
    """
    if not head.kept or head.kept[0].generation != generation:
        return head
    first, *rest = head.kept
    if successor is None or successor.generation >= (rest[0] if rest else head).generation:
        return replace(head, kept=tuple(rest))
    return replace(head, kept=(_with_spilled(successor, order_of(first).spilled_bytes - first.size_bytes), *rest))


# -- long chains
#
# A spilled head has a register of its own, which also holds the stub of its successor. So one stub in the chain stands
# for any number of spilled heads. The first entry is never spilled, because a shipper may have read it.


def to_spill(head: Head) -> tuple[Head, Head] | None:
    """Return the kept head that should move to its own register now, and the stub of its successor. Or None."""
    if len(head.kept) <= INLINE_MAX:
        return None
    at = 2 if order_of(head.kept[1]).is_spilled else 1
    entry, successor = head.kept[at : at + 2]
    return (entry, stub_of(successor)) if order_of(successor).rank == Rank.NEW_KEY else None


def spilled(head: Head, generation: int) -> Head:
    """Return the head without the kept head of this generation, which has its own register now."""
    if (pair := to_spill(head)) is None or (entry := pair[0]).generation != generation:
        return head
    at = head.kept.index(entry)
    before = head.kept[at - 1]
    if not order_of(before).is_spilled:
        return replace(head, kept=(before, stub_of(entry), *head.kept[at + 1 :]))
    longer = _with_spilled(before, order_of(before).spilled_bytes + entry.size_bytes)
    return replace(head, kept=(*head.kept[: at - 1], longer, *head.kept[at + 1 :]))


def stub_of(entry: Head) -> Head:
    """Return what remains in a chain of a kept head that is spilled."""
    return _with_spilled(replace(entry, body=None, parts=(), attributes=()), entry.size_bytes)


def _with_spilled(stub: Head, size_bytes: int) -> Head:
    return replace(stub, order=replace(order_of(stub), is_spilled=True, spilled_bytes=size_bytes))


def _order(terms: Queueing, kind: Kind, found: Head | None, head: Head, last: Order | None) -> Order:
    """Return the place of a write, given that of the queued write that it replaces."""
    at_ms = head.recent[-1].at_ms
    stamp, is_exact = max(terms.stamp or at_ms, last.stamp if last else 0), terms.is_exact
    if kind == "removal" or head.deleted:
        return Order(stamp, stamp, at_ms, Rank.REMOVAL, Rank.OVERWRITE, is_exact)
    if kind == "amendment" and found is not None and (found.origin != head.origin or found.is_imported):
        return Order(stamp, stamp, at_ms, Rank.OTHER, None)  # the object only moves
    is_overwrite = found is not None and not found.deleted and (bool(found.origin) or found.is_imported)
    follows_removal = last is not None and not is_overwrite
    if last is not None and follows_removal and not is_exact:
        stamp, is_exact = last.stamp, last.is_exact
    waits = is_overwrite or follows_removal or kind == "conditional" or terms.is_log_entry
    is_new = (terms.is_copy or not is_overwrite) and (is_exact or not waits)
    rank = Rank.OTHER if not terms.is_write_back else Rank.NEW_KEY if is_new else Rank.OVERWRITE
    return Order(stamp, stamp, at_ms, rank, Rank.NEW_KEY if waits else None, is_exact)


def _as_kept(head: Head) -> Head:
    """Return a head without what its shipment does not need."""
    return replace(
        head,
        order=order_of(head),
        kept=(),
        older=(),
        recent=head.recent[-1:],
        write_ids=None,
        lineage=head.lineage and replace(head.lineage, former=()),
        index=head.index and replace(head.index, pending=()),
    )


def _given_up(entry: Head) -> Head:
    """Return the placeholder for a refused head that a client has replaced.

    Nothing is sent for it. But deletions wait for the new keys before it, one of which may be a copy of its body.
    """
    order = order_of(entry)
    if order.rank < Rank.OVERWRITE:
        return replace(entry, order=replace(order, is_sealed=False))
    order = replace(order, rank=Rank.OVERWRITE, awaits=Rank.NEW_KEY, is_exact=False, is_sealed=False, is_given_up=True)
    return replace(entry, body=None, parts=(), size_bytes=0, is_indexed=False, order=order)


def _with_chain(chain: Sequence[Head]) -> Head:
    """Return the last head of a chain, keeping those before it that must be shipped (spec: Compacted)."""
    result = [chain[-1]]
    for entry in reversed(chain[:-1]):
        order, later = order_of(entry), order_of(result[0])
        is_last_version = order.rank == Rank.OVERWRITE and later.rank == Rank.REMOVAL
        precedes_new_key = any(order_of(each).rank == Rank.NEW_KEY for each in result)
        if order.rank == Rank.NEW_KEY or ((order.is_sealed or is_last_version) and not precedes_new_key):
            result.insert(0, entry)
            continue
        rank = later.rank if later.rank == Rank.REMOVAL else max(order.rank, later.rank)
        merged = replace(later, since=order.since, since_ms=order.since_ms, rank=rank, is_merged=True)
        result[0] = replace(result[0], order=merged)
    return replace(result[-1], kept=tuple(result[:-1]))
