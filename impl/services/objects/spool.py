"""Holds a body in a temporary file until its length is known.

The file has no name, so nothing is left after a refusal or a crash. It is encrypted with a key that exists only in
memory, as the body may be one that must not reach a disk in the clear.
"""

import asyncio
import errno
import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from tempfile import SpooledTemporaryFile, gettempdir
from typing import Final
from zlib import crc32

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from impl.base.errors import DiskFailed, DiskFull
from impl.base.model import INLINE_BODY_BYTES_MAX
from impl.node.interface import BodySource

PIECE_BYTES: Final = 256 * 1024
CHECK_EVERY_BYTES: Final = 1024 * 1024


async def spooled(body: BodySource, directory: Path | None, check: Callable[[int], Awaitable[None]]) -> BodySource:
    """Read a body into an encrypted temporary file, and return a body with the same bytes and a known size.

    The result can be read until the current task ends. Errors of `body` and `check` propagate.

    Args:
        directory: The directory for the file, or None for the system's temporary directory.
        check: Called with the number of bytes so far, periodically and at the end. It may raise to refuse the body.

    Raises:
        DiskFull: There is no space for the file.
        DiskFailed: The file cannot be written for another reason.
    """
    spool, task = _Spool(directory), asyncio.current_task()
    assert task is not None
    task.add_done_callback(lambda _: spool.file.close())
    size_bytes = checked_bytes = 0
    try:
        while piece := await body.read():
            size_bytes += len(piece)
            if size_bytes - checked_bytes >= CHECK_EVERY_BYTES:
                await check(checked_bytes := size_bytes)
            await asyncio.to_thread(spool.write, piece)
        await asyncio.to_thread(spool.file.seek, 0)
    except OSError as error:
        kind = DiskFull if error.errno in (errno.ENOSPC, errno.EDQUOT) else DiskFailed
        raise kind(f"the body cannot be held until its end: {error.strerror}; send its Content-Length") from None
    await check(size_bytes)
    spool.size_bytes = size_bytes
    return spool


class _Spool:
    def __init__(self, directory: Path | None) -> None:
        self.size_bytes: int | None = None
        self.file = SpooledTemporaryFile(INLINE_BODY_BYTES_MAX, dir=str(directory or gettempdir()))  # noqa: SIM115
        cipher = Cipher(algorithms.AES(os.urandom(32)), modes.CTR(bytes(16)))
        self._encryptor, self._decryptor = cipher.encryptor(), cipher.decryptor()
        self._written_crc = self._read_crc = 0

    def write(self, piece: bytes) -> None:
        self._written_crc = crc32(piece, self._written_crc)
        self.file.write(self._encryptor.update(piece))

    async def read(self) -> bytes:
        piece = self._decryptor.update(await asyncio.to_thread(self.file.read, PIECE_BYTES))
        self._read_crc = crc32(piece, self._read_crc)
        if not piece and self._read_crc != self._written_crc:
            raise DiskFailed("the disk has corrupted the body, and nothing was written; try again")
        return piece
