"""Finds out which local process has opened a TCP connection. Linux only; it needs no privileges."""

import os
import socket
import struct
from contextlib import suppress
from typing import Final

# See sock_diag(7). Reading /proc/net/tcp instead would take milliseconds for each connection.
_NETLINK_SOCK_DIAG: Final = 4
_SOCK_DIAG_BY_FAMILY: Final = 20
_NLM_F_REQUEST: Final = 1
_ANY: Final = 0xFFFFFFFF
_HEADER: Final = struct.Struct("=IHHII")
_INODE_OFFSET: Final = _HEADER.size + 68
_RESPONSE_BYTES: Final = 4096


def socket_inode(local: tuple[str, int], remote: tuple[str, int]) -> int | None:
    """The inode of the socket that connects these IPv4 addresses; None if no process has it open."""
    request = (
        struct.pack("=BBxxI", socket.AF_INET, socket.IPPROTO_TCP, _ANY)
        + struct.pack("!HH16s16s", local[1], remote[1], socket.inet_aton(local[0]), socket.inet_aton(remote[0]))
        + struct.pack("=III", 0, _ANY, _ANY)
    )
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_SOCK_DIAG) as kernel:
        kernel.send(_HEADER.pack(_HEADER.size + len(request), _SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST, 0, 0) + request)
        response = kernel.recv(_RESPONSE_BYTES)
    if _HEADER.unpack_from(response)[1] != _SOCK_DIAG_BY_FAMILY:
        return None
    return int(struct.unpack_from("=I", response, _INODE_OFFSET)[0]) or None


def has_socket(pid: int, inode: int) -> bool:
    """Does this process have the socket open? False also if it has ended, or belongs to another user."""
    wanted = f"socket:[{inode}]"
    with suppress(OSError), os.scandir(f"/proc/{pid}/fd") as descriptors:
        for descriptor in descriptors:
            with suppress(OSError):  # closed meanwhile
                if os.readlink(descriptor) == wanted:  # noqa: PTH115
                    return True
    return False
