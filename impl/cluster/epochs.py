"""The latest membership that this node knows, and how it spreads. Spec: Enter of spec/tla/Membership.tla.

A link carries the sender's membership ahead of the first frame that is sent in its epoch, and the receiver enters that
epoch before it reads on (link.py). Seals keep the frames of a link complete and in order. So nothing passes from a
later epoch to an earlier one: if a node is in the same epoch when it asks and when it counts the reply, the other node
has answered in that epoch. In epoch 0 nothing is sent.
"""

from collections.abc import Callable
from typing import Final

import msgspec

from impl.protocol.membership import Membership

encode: Final = msgspec.msgpack.Encoder().encode
decode: Final = msgspec.msgpack.Decoder(Membership).decode


class Epochs:
    """The epoch of one node."""

    def __init__(self, membership: Membership) -> None:
        self.current = membership
        self._followers: list[Callable[[Membership], None]] = []

    def follow(self, follower: Callable[[Membership], None]) -> None:
        """Call `follower` with each membership after that of epoch 0, beginning with the current one."""
        self._followers.append(follower)
        if self.current.epoch:
            follower(self.current)

    def enter(self, membership: Membership) -> None:
        """Enter the epoch of a membership that was chosen, unless this node is there already, or beyond."""
        if membership.epoch > self.current.epoch:
            self.current = membership
            for follower in self._followers:
                follower(membership)
