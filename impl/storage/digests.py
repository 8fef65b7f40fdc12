"""One digest for each slot, over everything accepted in it: equal on two replicas if there is nothing to heal.

A digest is the XOR of a hash of each path with the ballot accepted there. So a commit updates it with two hashes, in
any order. If two digests differ, one replica has accepted something that the other has not. The probability that slots
which differ have equal digests is 2**-64.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Final

import xxhash

from impl.errors import NotReady
from impl.model import Ballot

ROW_CONCURRENCY: Final = 1000
_hash: Final = xxhash.xxh3_64_intdigest


class SlotDigests:
    """The digests of one node's slots. A slot in which nothing is accepted has digest 0, and is left out.

    They are not available before `load`. What was accepted before this start can be added after what is accepted since,
    as order does not matter.
    """

    def __init__(self) -> None:
        self._digests: dict[int, int] = {}
        self._is_loaded = False

    def load(self, at_start: Mapping[int, int]) -> None:
        """Add what had been accepted when this process started."""
        for slot, digest in at_start.items():
            self._digests[slot] = self._digests.get(slot, 0) ^ digest
        self._is_loaded = True

    def clear(self) -> None:
        """Start again from nothing."""
        self._digests.clear()
        self._is_loaded = False

    def change(self, path: str, slot: int, before: Ballot, after: Ballot) -> None:
        """Update the digest of a slot after a register has accepted another ballot."""
        if before != after:
            self._flip(slot, path, before)
            self._flip(slot, path, after)

    def all(self) -> Mapping[int, int]:
        """The digest of each slot that has one. Raises NotReady until what is on disk has been counted."""
        if not self._is_loaded:
            raise NotReady("this node still counts what it has accepted; compare with it in a while")
        return {slot: digest for slot, digest in self._digests.items() if digest}

    def _flip(self, slot: int, path: str, ballot: Ballot) -> None:
        if ballot:
            self._digests[slot] = self._digests.get(slot, 0) ^ digest_of([(path, ballot)])


def digest_of(accepted: Iterable[tuple[str, Ballot]]) -> int:
    """The digest of paths with the ballots accepted there."""
    digest = 0
    for path, ballot in accepted:
        digest ^= _hash(f"{ballot.round} {ballot.node} {path}".encode())
    return digest


def counted(accepted: Iterable[tuple[int, str]], is_over: Callable[[], bool] = lambda: False) -> dict[int, int]:
    """Compute digests from the rows of `engine.View.accepted`. Stops early if `is_over`."""
    digests: dict[int, int] = {}
    for number, (slot, text) in enumerate(accepted):
        digests[slot] = digests.get(slot, 0) ^ _hash(text.encode())
        if not number % ROW_CONCURRENCY and is_over():
            break
    return digests
