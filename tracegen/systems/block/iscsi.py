"""An iSCSI client: libiscsi through ctypes. Its calls block, so each session has a thread and one request at a time."""

import asyncio
import contextlib
import ctypes
import ctypes.util
import socket
import struct
from collections.abc import Collection
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from typing import Final
from urllib.parse import urlsplit

from checker.systems.blocks import BlockRequest
from tracegen.core.errors import HarnessError
from tracegen.systems.block.load import DeviceError, span_of

INITIATOR: Final = b"iqn.2026-12.io.amberio:tracegen"
NORMAL_SESSION: Final = 2
NO_TRANSFER, FROM_TARGET, TO_TARGET = 0, 1, 2
READ_16, WRITE_16, SYNCHRONIZE_CACHE, UNMAP, FUA = 0x88, 0x8A, 0x35, 0x42, 0x08
READ_CAPACITY_16: Final = struct.pack(">BB8xI2x", 0x9E, 0x10, 32)
TIMEOUT_S: Final = 60


@cache
def _library() -> ctypes.CDLL:
    if (name := ctypes.util.find_library("iscsi")) is None:
        raise HarnessError("--iscsi needs libiscsi; on Debian: apt-get install libiscsi-bin")
    library = ctypes.CDLL(name)
    for function in ("iscsi_create_context", "iscsi_parse_full_url", "scsi_create_task", "iscsi_scsi_command_sync"):
        getattr(library, function).restype = ctypes.POINTER(ctypes.c_int)  # a task begins with its status
    library.iscsi_get_error.restype = ctypes.c_char_p
    return library


class IscsiDevice:
    """An iSCSI session with a block device, which executes one request at a time. Use `connect` to open one."""

    def __init__(self) -> None:
        self.abilities: Collection[str] = {"read", "write", "flush", "fua", "multi-conn"}
        self._library = _library()
        self._context = self._library.iscsi_create_context(INITIATOR)
        self._thread = ThreadPoolExecutor(1, "iscsi")
        self._lun = self._block_bytes = 0
        self._is_broken = False

    @classmethod
    async def connect(cls, url: str) -> "IscsiDevice":
        """Log in to the device at `iscsi://[USER%SECRET@]HOST[:PORT]/TARGET/LUN`, and return the session.

        Raises:
            DeviceError: The connection or the login failed.
            HarnessError: The URL is malformed, or libiscsi is not installed.
        """
        device = cls()
        try:
            await asyncio.wrap_future(device._thread.submit(device._log_in, url))
        except BaseException:
            await device.cut()
            raise
        return device

    async def execute(self, request: BlockRequest, content: bytes) -> bytes:
        start, length = span_of(request)
        blocks = struct.pack(">QI", start // self._block_bytes, length // self._block_bytes)
        match request.kind:
            case "read":
                return await self.command(struct.pack(">Bx12s2x", READ_16, blocks), wanted_bytes=length)
            case "write":
                return await self.command(struct.pack(">BB12s2x", WRITE_16, FUA * request.fua, blocks), content)
            case "trim":
                return await self.command(struct.pack(">B6xHx", UNMAP, 24), struct.pack(">HH4x12s4x", 22, 16, blocks))
        return await self.command(struct.pack(">B9x", SYNCHRONIZE_CACHE))

    async def command(self, cdb: bytes, content: bytes = b"", wanted_bytes: int = 0) -> bytes:
        """Send a SCSI command descriptor block, with `content` as its data, and return `wanted_bytes` of read data.

        Raises:
            DeviceError: The status is not GOOD, or the session has ended.
        """
        if self._is_broken:
            raise DeviceError("the session has ended")
        return await asyncio.wrap_future(self._thread.submit(self._command, cdb, content, wanted_bytes))

    async def cut(self) -> None:
        """Drop the connection, without a logout."""
        self._is_broken = True
        descriptor = self._library.iscsi_get_fd(self._context)
        with contextlib.suppress(OSError), socket.fromfd(descriptor, socket.AF_INET, socket.SOCK_STREAM) as connected:
            connected.shutdown(socket.SHUT_RDWR)
        await asyncio.wrap_future(self._thread.submit(self._library.iscsi_destroy_context, self._context))
        self._thread.shutdown()

    def _log_in(self, url: str) -> None:
        library, context, parts = self._library, self._context, urlsplit(url)
        parsed = library.iscsi_parse_full_url(context, url.encode())  # also sets the target and the secrets
        if not parsed:
            raise HarnessError("--iscsi is not of the form iscsi://[USER%SECRET@]HOST[:PORT]/TARGET/LUN")
        library.iscsi_destroy_url(parsed)
        self._lun = int(parts.path.rpartition("/")[2])
        library.iscsi_set_session_type(context, NORMAL_SESSION)
        library.iscsi_set_timeout(context, TIMEOUT_S)
        if library.iscsi_full_connect_sync(context, parts.netloc.rpartition("@")[2].encode(), self._lun):
            raise DeviceError(library.iscsi_get_error(context).decode(errors="backslashreplace"))
        library.iscsi_set_noautoreconnect(context, 1)
        self._block_bytes, provisioning = struct.unpack_from(">8xI2xB", self._command(READ_CAPACITY_16, b"", 32))
        if provisioning & 0x80:
            self.abilities = {*self.abilities, "trim"}

    def _command(self, cdb: bytes, content: bytes, wanted_bytes: int) -> bytes:
        if self._is_broken:
            raise DeviceError("the session has ended")
        library, size_bytes = self._library, len(content) or wanted_bytes
        buffer = ctypes.create_string_buffer(content, size_bytes)
        direction = TO_TARGET if content else FROM_TARGET if wanted_bytes else NO_TRANSFER
        task = library.scsi_create_task(len(cdb), cdb, direction, size_bytes)
        if size_bytes:
            add = library.scsi_task_add_data_out_buffer if content else library.scsi_task_add_data_in_buffer
            add(task, size_bytes, buffer)
        is_acknowledged = bool(library.iscsi_scsi_command_sync(self._context, self._lun, task, None))
        if not is_acknowledged or not 0 <= task[0] <= 0xFF:
            self._is_broken = True  # the library may still refer to the task, which therefore is not freed
            raise DeviceError("the connection has broken")
        status = task[0]
        library.scsi_free_scsi_task(task)
        if status:
            raise DeviceError(f"SCSI status {status:#x}")
        return buffer.raw[:wanted_bytes]
