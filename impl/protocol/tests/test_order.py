"""Whatever happens to one path, its chain has every write that others may wait for, and cannot wait in a circle."""

from dataclasses import dataclass, field
from itertools import pairwise

from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from impl.base.model import Ballot, Head, Rank, Register
from impl.protocol import order
from impl.protocol.change import apply, needs_exact_stamp
from impl.protocol.operations import (
    Admit,
    Amend,
    Change,
    Condition,
    Delete,
    Put,
    ReleaseKept,
    Seal,
    Spill,
    Write,
    with_terms,
)

STEPS = ("put", "put", "create", "copy", "delete", "delete", "amend", "seal", "find", "spill", "spill", "ship")


@dataclass
class Path:
    """One path in write-back mode, with the registers of its spilled heads, and the bodies that its origin has had."""

    head: Head | None = None
    stamp: int = 0
    archived: int = 0
    spilled: dict[int, tuple[Head, Head]] = field(default_factory=dict)
    new_keys: list[bytes] = field(default_factory=list)
    shipped: list[bytes | None] = field(default_factory=list)

    def take(self, step: str) -> None:
        self.stamp += 1
        is_live = self.head is not None and not self.head.deleted
        if step in ("put", "copy") or (step == "create" and not is_live):
            body = b"%d" % self.stamp
            condition = Condition("absent" if step == "create" else "none")
            self.new_keys += [body] * (step == "copy" or not is_live)
            self._write(Put(condition=condition, etag="e", size_bytes=len(body), body=body), is_copy=step == "copy")
        elif step in ("delete", "amend"):
            self._write(Delete() if step == "delete" else Amend())
        elif step == "seal":
            self._apply(Seal())
        elif step == "find" and self.head and not self.archived:
            first = order.order_of(order.due(self.head))
            self.new_keys = self.new_keys[first.rank == Rank.NEW_KEY and not first.is_exact :]
            self._apply(Admit("theirs", precedes=order.due(self.head).generation))
        elif step == "spill" and self.head and (pair := order.to_spill(self.head)):
            self.spilled[pair[0].generation] = pair
            self._apply(Spill(pair[0].generation))
        elif step == "ship":
            self.ship()

    def ship(self) -> bool:
        if self.head is None or self.archived == self.head.generation:
            return False
        entry = order.due(self.head)
        stored, successor = self.spilled[entry.generation] if order.order_of(entry).is_spilled else (entry, None)
        self.shipped.append(stored.body)
        self.archived = entry.generation
        self._apply(ReleaseKept(entry.generation, successor))
        return True

    def _write(self, change: Write, *, is_copy: bool = False) -> None:
        terms = order.Queueing(self.stamp, is_write_back=True, is_copy=is_copy, shipped=self.archived)
        terms = replace(terms, is_exact=needs_exact_stamp(change, terms))
        self._apply(with_terms(change, origin="origin", queueing=terms))

    def _apply(self, change: Change) -> None:
        self.head = apply(change, self.head).head


@settings(max_examples=400, derandomize=True, deadline=None)
@given(st.lists(st.sampled_from(STEPS), max_size=60))
def test_every_new_key_is_shipped_in_turn_and_no_entry_waits_for_a_later_one(steps: list[str]) -> None:
    path = Path()
    for step in steps:
        path.take(step)
        chain = [order.order_of(entry) for entry in order.unshipped(path.head, path.archived)]
        for earlier, later in pairwise(chain):
            assert earlier.since <= earlier.stamp <= later.since
            assert earlier.rank == Rank.NEW_KEY or later.rank < Rank.NEW_KEY
        assert all(each.is_exact for each in chain if each.rank == Rank.NEW_KEY and each.awaits is not None)
    queued_bytes, before = path.head.queued_bytes if path.head else 0, len(path.shipped)
    was_due = path.head is not None and path.archived < path.head.generation
    while path.ship():
        pass
    assert [body for body in dict.fromkeys(path.shipped) if body in path.new_keys] == path.new_keys
    assert not was_due or queued_bytes == sum(len(body or b"") for body in path.shipped[before:])


def queued(*steps: str) -> Register:
    path = Path()
    for step in steps:
        path.take(step)
    return Register(Ballot(1, "n1"), Ballot(1, "n1"), path.head, path.archived)


def test_an_overwrite_stands_in_for_the_ones_that_it_replaces() -> None:
    register = queued("put", "ship", "put", "put", "put")
    assert register.head is not None and register.head.kept == ()
    assert (order.oldest_stamp(register, Rank.OVERWRITE), order.oldest_stamp(register, Rank.NEW_KEY)) == (3, None)


def test_a_deletion_keeps_the_last_overwrite_and_holds_nothing_back_itself() -> None:
    assert order.oldest_stamp(queued("put", "ship", "put", "put", "delete"), Rank.OVERWRITE) == 3
    assert order.oldest_stamp(queued("put", "ship", "put", "put", "delete", "ship"), Rank.OTHER) is None


def test_a_change_of_tags_does_not_ship_a_new_object_twice() -> None:
    register = queued("put", "amend")
    assert register.head is not None and register.head.kept == ()
    assert order.oldest_stamp(register, Rank.NEW_KEY) == 1


def test_a_late_report_of_an_earlier_object_does_not_make_a_later_new_key_an_overwrite() -> None:
    head = queued("put", "ship", "delete", "ship", "put").head
    assert (after := apply(Admit("theirs", precedes=1), head).head) is not None
    assert order.order_of(after).rank == Rank.NEW_KEY


def test_an_earlier_object_is_not_admitted_for_a_put_whose_tags_have_changed_since_the_probe() -> None:
    head = queued("put", "amend").head
    assert apply(Admit("theirs", precedes=1), head).head == head
