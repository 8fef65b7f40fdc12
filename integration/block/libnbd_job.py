"""A script that checks a volume's NBD behaviour through libnbd's Python bindings.

Run it under Debian's Python, as `libnbd_job.py URI write|compare`.
"""

import errno
import sys

import nbd

URI, STEP = sys.argv[1:]
BLOCK = 4096


def connected(uri, *contexts, **settings):
    handle = nbd.NBD()
    handle.set_strict_mode(0)
    for name, value in settings.items():
        getattr(handle, f"set_{name}")(value)
    for context in contexts:
        handle.add_meta_context(context)
    handle.connect_uri(uri)
    return handle


def error_of(call, *arguments):
    try:
        call(*arguments)
    except nbd.Error as error:
        return error.errnum


def status(handle, flags=0):
    found = {}
    handle.block_status(4 * BLOCK, 0, lambda context, start, extents, error: found.update({context: extents}), flags)
    return found


def write():
    usual = connected(URI, "base:allocation")
    usual.pwrite(b"x" * 4 * BLOCK, 0)
    usual.trim(BLOCK, BLOCK)
    usual.zero(BLOCK, 2 * BLOCK, nbd.CMD_FLAG_FUA | nbd.CMD_FLAG_FAST_ZERO)
    usual.cache(BLOCK, 0)
    assert status(usual) == {"base:allocation": [BLOCK, 0, 2 * BLOCK, 3, BLOCK, 0]}
    assert status(usual, nbd.CMD_FLAG_REQ_ONE) == {"base:allocation": [BLOCK, 0]}
    for handle in (usual, connected(URI, request_structured_replies=False), connected(URI, handshake_flags=0)):
        assert error_of(handle.pread, BLOCK, handle.get_size()) == error_of(handle.pread, 1, 1) == errno.EINVAL
        assert error_of(handle.pwrite, bytes(BLOCK), handle.get_size()) == errno.ENOSPC
        assert handle.pread(4 * BLOCK, 0) == b"x" * BLOCK + bytes(2 * BLOCK) + b"x" * BLOCK
    usual.pwrite(b"y" * BLOCK, 0)
    connected(URI).flush()
    assert connected(f"{URI}@live").pread(BLOCK, 0) == b"y" * BLOCK


def compare():
    later = connected(f"{URI}@later", "base:allocation", "qemu:dirty-bitmap:earlier")
    assert status(later) == {
        "base:allocation": [2 * BLOCK, 0, 2 * BLOCK, 3],
        "qemu:dirty-bitmap:earlier": [BLOCK, 0, BLOCK, 1, BLOCK, 0, BLOCK, 1],
    }
    assert later.is_read_only() and error_of(later.pwrite, bytes(BLOCK), 0) == errno.EPERM
    assert error_of(connected, f"{URI}@never") == errno.ENOENT


{"write": write, "compare": compare}[STEP]()
