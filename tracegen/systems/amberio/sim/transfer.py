"""How a simulated client sends and takes a body that is too large for one piece: at once, slowly, or only in part."""

import asyncio
import random
from collections.abc import AsyncGenerator, AsyncIterator
from dataclasses import dataclass
from typing import Final

from impl.api.http.body import BodyStream
from impl.errors import BodyCutShort
from impl.model import INLINE_BODY_BYTES_MAX
from tracegen.systems.amberio.sim.small_limits import PIECE_BYTES

PAUSES_S: Final = (0.0, 0.0, 0.002, 0.07)
"""The longest is enough for a node to take back the memory that a body holds."""
HANGS_UP_SHARE: Final = 0.05


@dataclass(frozen=True)
class Transfer:
    """The client pauses for `pause_s` after each piece. If it `hangs_up`, the body lacks its last piece at least."""

    pause_s: float = 0.0
    hangs_up: bool = False

    def cuts_short(self, body: bytes | None) -> bool:
        """Does the client hang up before it has sent this body?"""
        return self.hangs_up and body is not None and len(body) > INLINE_BODY_BYTES_MAX

    def send(self, body: bytes) -> bytes | BodyStream:
        """The body as the node gets it. Call it in the node's context."""
        if len(body) <= INLINE_BODY_BYTES_MAX:
            return body
        stream = BodyStream(len(body), len(body), lambda _: None)
        self._feed(stream, body)
        return stream

    def _feed(self, stream: BodyStream, rest: bytes) -> None:
        if self != AT_ONCE and len(rest) > PIECE_BYTES:
            stream.feed(rest[:PIECE_BYTES])
            asyncio.get_running_loop().call_later(self.pause_s, self._feed, stream, rest[PIECE_BYTES:])
        elif self.hangs_up:
            stream.fail(BodyCutShort("the client has hung up"))
        else:
            stream.feed(rest)
            stream.feed_end()

    async def take(self, body: AsyncIterator[bytes | memoryview]) -> bytes:
        """The body of an answer. Raises BodyCutShort if the client hangs up, and whatever the node raises."""
        pieces = []
        try:
            async for piece in body:
                pieces.append(bytes(piece))
                if self.pause_s:
                    await asyncio.sleep(self.pause_s)
                if self.hangs_up:
                    raise BodyCutShort("the client has hung up")
        finally:
            if isinstance(body, AsyncGenerator):
                await body.aclose()
        return b"".join(pieces)


AT_ONCE: Final = Transfer()


def draw_transfer(rng: random.Random | None) -> Transfer:
    """How a client handles the bodies of one request; at once if there is no `rng`."""
    return AT_ONCE if rng is None else Transfer(rng.choice(PAUSES_S), rng.random() < HANGS_UP_SHARE)
