"""Requests to a block device, and their history. Each sector is stamped with the run, its write, and its own place."""

import random
import struct
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Final, Protocol

from checker.history import History, write_history
from checker.systems.blocks import GARBAGE, TORN, ZEROS, BlockRequest, RequestKind

SECTOR_BYTES: Final = 512
BLOCK_BYTES: Final = 4096
SECTORS: Final = BLOCK_BYTES // SECTOR_BYTES
WEIGHTS: Final[dict[RequestKind, float]] = {"write": 10, "read": 6, "flush": 1, "zero": 0.5, "trim": 0.5}
COUNTS: Final = (1, 1, 1, 2, 3, 8)
FUA_SHARE: Final = 0.1
_STAMP: Final = struct.Struct("!QII")


class DeviceError(Exception):
    """A request to a block device has failed or got no response, or the device cannot be reached."""


class Device(Protocol):
    """A connection to a block device under test.

    `abilities` lists the kinds of request that the device supports. It also contains "fua" if writes can force unit
    access, and "multi-conn" if several connections may be used at once.
    """

    abilities: Collection[str]

    async def execute(self, request: BlockRequest, content: bytes) -> bytes:
        """Execute a request, and return the bytes that it has read. `content` is the data of a write, or else empty.

        Raises:
            DeviceError: The request failed or got no response. It may still have taken effect.
        """


def span_of(request: BlockRequest) -> tuple[int, int]:
    """Return the offset and the length of a block request, both in bytes."""
    return request.block * BLOCK_BYTES, request.count * BLOCK_BYTES


class BlockLoad:
    """A generator of requests to the first `blocks` blocks of a device, which records what it sends in `history`.

    Each written sector is stamped with `run`, the write's number and the sector's position, so that a read shows which
    write it saw. `run` must differ between runs. `now_us` returns the time for the history.
    """

    def __init__(self, blocks: int, run: int, now_us: Callable[[], int]) -> None:
        self.history: list[BlockRequest] = []
        self._blocks = blocks
        self._run = run
        self._now_us = now_us
        self._last_us = 0

    def draw(self, rng: random.Random, session: int, abilities: Collection[str]) -> BlockRequest:
        """Return a random request that a device with these abilities supports, without sending it."""
        kinds = [kind for kind in WEIGHTS if kind in abilities]
        (kind,) = rng.choices(kinds, [WEIGHTS[each] for each in kinds])
        if kind == "flush":
            return BlockRequest(session=session, kind=kind)
        block = rng.randrange(self._blocks)
        count = min(rng.choice(COUNTS), self._blocks - block)
        fua = kind == "write" and "fua" in abilities and rng.random() < FUA_SHARE
        return BlockRequest(session=session, kind=kind, block=block, count=count, fua=fua)

    def everything(self, session: int, kind: RequestKind = "read") -> BlockRequest:
        """Return a request that reads or writes all tested blocks. Send it only while no other write is in flight."""
        return BlockRequest(session=session, kind=kind, count=self._blocks, is_instant=kind == "read")

    async def perform(self, device: Device, request: BlockRequest) -> bool:
        """Send a request, append it to `history`, and return whether it succeeded.

        The request is updated with its number, its times and, for a read, the writes that it saw in each block.
        """
        self.history.append(request)
        request.number = len(self.history)
        sectors = range(request.block * SECTORS, (request.block + request.count) * SECTORS)
        content = b"".join(self._sector(request.number, at) for at in sectors) if request.kind == "write" else b""
        request.invoke_us = self._tick()
        try:
            content = await device.execute(request, content)
        except DeviceError:
            return False
        request.return_us = self._tick()
        if request.kind == "read":
            pieces = (content[at : at + SECTOR_BYTES] for at in range(0, len(sectors) * SECTOR_BYTES, SECTOR_BYTES))
            values = list(map(self._value, pieces, sectors))
            request.seen = [sorted(set(values[at : at + SECTORS])) for at in range(0, len(values), SECTORS)]
        return True

    def save(self, file: Path) -> None:
        """Write the history to a file, with one line for each request."""
        write_history(History([request.as_operation() for request in self.history]), file)

    def _tick(self) -> int:
        """Return the time in microseconds, made strictly increasing so that the order of events is preserved."""
        self._last_us = max(self._now_us(), self._last_us + 1)
        return self._last_us

    def _sector(self, number: int, place: int) -> bytes:
        return _STAMP.pack(self._run, number, place) * (SECTOR_BYTES // _STAMP.size)

    def _value(self, sector: bytes, place: int) -> int:
        number = int.from_bytes(sector[8:12])
        if sector == self._sector(number, place):
            return number
        if sector == bytes(SECTOR_BYTES):
            return ZEROS
        stamps = {(run, at) for run, _, at in _STAMP.iter_unpack(sector)} if len(sector) == SECTOR_BYTES else None
        return TORN if stamps and stamps <= {(self._run, place), (0, 0)} else GARBAGE
