"""Commands that run on a node's machine to filter packets, probe links, and fill, copy or corrupt the disk.

The harness either calls these functions directly, or sends commands to `python3 agent.py` in a machine's container.
This file must therefore import only Python's standard library. A `disk` argument is the path of a node's data
directory.

Each command is a line of JSON, such as {"do": "wipe", "with": ["/data"]}. So is its response: {"result": value} or
{"error": "reason"}. The commands of one connection are executed in order.
"""

import asyncio
import contextlib
import errno
import filecmp
import itertools
import json
import operator
import os
import random
import shutil
import sqlite3
import stat
import struct
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

AGENT_PORT = 29_417
ECHO_PORT = 29_418
"""The port of the echo server, which answers link probes if the harness does not know the nodes' protocol.

A node shares its machine's ports, so this port and `AGENT_PORT` are numbers that are rarely used.
"""
CHUNK_BYTES = 65536
ROWS_MAX = 12
"""The maximum number of rows of one database in which `corrupt_table_rows` flips a bit."""
PIECE_BYTES = 24
PAGE_BYTES = 4096
INDEXES = ("fresh_tombstones", "quarantined", "unfinalized", "unshipped")


def filter_packets(rules: list[str]) -> None:
    """Replace all rules of iptables' filter table. Each rule is a line in the format of `iptables-restore`."""
    _iptables_restore("filter", rules)


def count_packets(peers: list[str]) -> None:
    """Start to count the packets that arrive from these IP addresses, including packets that a filter then drops."""
    of_tcp = [f"-A PREROUTING -s {peer} -p tcp" for peer in peers]
    of_probes = [f"-A PREROUTING -p tcp --{end} {ECHO_PORT} -j ACCEPT" for end in ("sport", "dport")]
    _iptables_restore("mangle", [*of_tcp, *of_probes, *(f"-A PREROUTING -s {peer}" for peer in peers)])


def passed_bytes(peer: str) -> int:
    """Return the number of bytes received by TCP from an IP address since `count_packets` was called."""
    return next(int(words[1]) for words in _counters("mangle", "PREROUTING") if peer in words)


def node_packets(peer: str) -> int:
    """Return the number of packets received from an IP address since `count_packets` was called.

    Packets of every protocol are counted, except those of the harness's echo probes.
    """
    return [int(words[0]) for words in _counters("mangle", "PREROUTING") if peer in words][-1]


def dropped_packets(chain: str, peer: str) -> int:
    """Return the number of packets from or to an IP address that the current filter rules have stopped.

    `chain` is "INPUT" for packets from the peer, and "OUTPUT" for packets to the peer.
    """
    return sum(int(words[0]) for words in _counters("filter", chain) if peer in words)


def fill(disk: str, free_bytes: int) -> int:
    """Grow a filler file in the directory `disk` until at most `free_bytes` are free. Return the bytes left free."""
    with _filler(disk).open("ab") as filler:
        size_bytes = filler.tell()
        while (excess := _free_bytes(disk) - free_bytes) > 0:
            step = (excess + 1) // 2  # the node writes meanwhile, so all of it may no longer fit
            try:
                os.posix_fallocate(filler.fileno(), size_bytes, step)
                size_bytes += step
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
    return _free_bytes(disk)


def unfill(disk: str) -> int:
    """Remove the filler file that `fill` created, if there is one, and return the disk's free space in bytes."""
    _filler(disk).unlink(missing_ok=True)
    return _free_bytes(disk)


def refusal(disk: str, size_bytes: int) -> str:
    """Test whether the disk accepts a write, by writing, syncing and removing a file of the given size.

    Returns:
        The text of the error, such as "No space left on device", or "" if the write succeeded.
    """
    file = Path(disk) / "probe-of-the-harness"
    try:
        with file.open("wb") as probe:
            probe.write(b"x" * size_bytes)
            probe.flush()
            os.fsync(probe.fileno())
    except OSError as error:
        return os.strerror(error.errno or 0)
    finally:
        file.unlink(missing_ok=True)
    return ""


def wipe(disk: str) -> int:
    """Delete everything in the directory `disk`, and return the number of files that it contained."""
    found = _files(disk)
    for one in list(Path(disk).iterdir()):
        if one.is_dir() and not one.is_symlink():
            shutil.rmtree(one)
        else:
            one.unlink()
    return len(found)


def back_up(disk: str, copy: str) -> int:
    """Copy the directory `disk` to the directory `copy`, replacing any earlier copy. Return the number of files."""
    shutil.rmtree(copy, ignore_errors=True)
    _copy(disk, copy)
    return len(_files(copy))


def restore(disk: str, copy: str) -> int:
    """Replace the contents of the directory `disk` with those of `copy`, which `back_up` made.

    Returns:
        The number of files that differed between the two directories, or existed in only one.
    """
    before, after = _files(disk), _files(copy)
    changed = sum(not filecmp.cmp(disk / file, copy / file, shallow=False) for file in before & after)
    wipe(disk)
    _copy(copy, disk)
    return changed + len(before ^ after)


def damage_file(disk: str, copy: str, how: str, patterns: list[str], seed: str) -> str:
    """Damage one randomly chosen file in a node's data directory, and sync the damage.

    Args:
        disk: The data directory.
        copy: The directory with an earlier copy of the disk. Only a rollback uses it.
        how: "bit_flip", "truncate" or "rollback". The first two need a file with content. Trailing zeros do not count
            as content, because they are usually preallocated space. A rollback restores the copy of a file that has
            changed.
        patterns: Glob patterns, relative to `disk`, of the files that may be chosen.
        seed: The seed for choosing the file and the position.

    Returns:
        The file's name with a description of the damage, or "" if there is no suitable file.
    """
    draw, names = random.Random(seed), sorted(_matching(disk, patterns))
    if how == "rollback":
        copied = _matching(copy, patterns)
        names = [name for name in names if name in copied and not filecmp.cmp(disk / name, copy / name, shallow=False)]
    draw.shuffle(names)
    name = next((name for name in names if how == "rollback" or _used_bytes(disk / name)), None)
    if name is None:
        return ""
    path = disk / name
    before = path.stat()
    path.chmod(before.st_mode | stat.S_IWUSR)  # immutable files are often read-only
    with path.open("r+b") as file:
        if how == "rollback":
            with (copy / name).open("rb") as old:
                offset = _common_bytes(old.fileno(), file.fileno())
                shutil.copyfileobj(old, file)
            done = f"rolled back from offset {offset} on, and from {before.st_size} to {file.truncate()} bytes"
        elif how == "truncate":
            done = f"truncated from {before.st_size} to {file.truncate(draw.randrange(_used_bytes(path)))} bytes"
        else:
            offset, bit = draw.randrange(_used_bytes(path)), draw.randrange(8)
            os.pwrite(file.fileno(), bytes([os.pread(file.fileno(), 1, offset)[0] ^ 1 << bit]), offset)
            done = f"bit {bit} flipped at offset {offset} of {before.st_size} bytes"
        file.flush()
        os.fsync(file.fileno())  # or a power cut would undo it
    path.chmod(before.st_mode)
    return f"{name}: {done}"


def _matching(directory: str, patterns: list[str]) -> set[Path]:
    """Return the relative paths of the regular files that match a pattern, except those behind a symlink or `..`."""
    root = Path(directory).resolve()
    found = (file for each in patterns for file in root.glob(f"{each}/*" if each.endswith("**") else each))
    return {file.relative_to(root) for file in found if file.is_file() and file.resolve() == file}


def _common_bytes(one: int, other: int) -> int:
    """Return the length in bytes of the common prefix of two files, given by their descriptors."""
    offset = 0
    while (chunk := os.pread(one, CHUNK_BYTES, offset)) == (counterpart := os.pread(other, CHUNK_BYTES, offset)):
        if not chunk:
            break
        offset += len(chunk)
    return offset + len(list(itertools.takewhile(bool, map(operator.eq, chunk, counterpart))))


def _used_bytes(path: Path) -> int:
    """Return the size of a file without its trailing zero bytes."""
    with path.open("rb") as file:
        for offset in reversed(range(0, path.stat().st_size, CHUNK_BYTES)):
            chunk = os.pread(file.fileno(), CHUNK_BYTES, offset)
            if chunk != bytes(len(chunk)):
                return offset + len(chunk.rstrip(b"\0"))
    return 0


def corrupt_table_rows(disk: str, seed: str, table: str) -> int:
    """Flip random bits in one table of each `registers.db` database below the directory `disk`.

    If `table` is "registers", one bit flips in each of up to `ROWS_MAX` rows, and one in the root page of each index in
    `INDEXES`. The indexes that list all paths are spared, because damage to both them and the rows amounts to a lost
    disk. For any other name, one bit flips in that table's root page. A suffix "_root" is ignored, so "registers_root"
    selects the root page of the registers.

    The bits are flipped directly in the file, as a failing disk would do it. SQLite would write whole pages.

    Returns:
        The number of damaged rows if `table` is "registers", and otherwise the number of damaged root pages.
    """
    draw = random.Random(seed)
    count = 0
    for file in sorted(Path(disk).rglob("registers.db")):
        connection = sqlite3.connect(file)
        connection.execute("VACUUM")  # leaves no older copies of rows in pages of other tables
        connection.execute("PRAGMA wal_checkpoint(TRUNCATE)")
        pieces = list(_pieces(connection, draw)) if table == "registers" else []
        names = INDEXES if table == "registers" else (table.removesuffix("_root"),)
        places = ", ".join("?" * len(names))
        roots = connection.execute(f"SELECT rootpage FROM sqlite_master WHERE name IN ({places})", names).fetchall()
        connection.close()
        content = bytearray(file.read_bytes())
        _seal(content)
        for piece in pieces:
            if (at := content.find(piece)) >= 0:  # otherwise it spans two pages
                content[at + draw.randrange(len(piece))] ^= 1 << draw.randrange(8)
                count += 1
        for (page,) in roots:
            content[(page - 1) * PAGE_BYTES + draw.randrange(PAGE_BYTES)] ^= 1 << draw.randrange(8)
            count += table != "registers"
        file.write_bytes(content)
    return count


def _seal(content: bytearray) -> None:
    """Write the checksum of each database page in place, as the cksumvfs extension does and plain SQLite does not."""
    for end in range(PAGE_BYTES, len(content) + 1, PAGE_BYTES):
        first = second = 0
        words = struct.unpack_from(f"<{PAGE_BYTES // 4 - 2}I", content, end - PAGE_BYTES)
        for even, odd in zip(words[::2], words[1::2], strict=True):
            first = (first + even + second) & 0xFFFFFFFF
            second = (second + odd + first) & 0xFFFFFFFF
        struct.pack_into("<II", content, end - 8, first, second)


def _pieces(connection: sqlite3.Connection, draw: random.Random) -> Iterator[bytes]:
    """Yield the first bytes of the head or the body of up to `ROWS_MAX` random rows, to locate them in the file."""
    rows = connection.execute("SELECT head, body FROM registers WHERE head IS NOT NULL ORDER BY path").fetchall()
    for head, body in draw.sample(rows, min(ROWS_MAX, len(rows))):
        found = body if body and draw.random() < 0.7 else head
        yield found[:PIECE_BYTES]


async def probe(host: str, port: int, target: str, timeout_s: float) -> list[Any]:
    """Test a link by sending an HTTP GET request for the path `target`.

    Returns:
        A list of the outcome and the elapsed time in milliseconds. The outcome is "answered" if any bytes came back,
        "broken" if the connection failed or was closed first, and "stalled" after a timeout.
    """
    clock = asyncio.get_running_loop().time
    start_s = clock()
    result = "stalled"
    try:
        async with asyncio.timeout(timeout_s):
            reader, writer = await asyncio.open_connection(host, port)
            try:
                writer.write(f"GET {target} HTTP/1.1\r\nhost: node\r\nconnection: close\r\n\r\n".encode())
                result = "answered" if await reader.read(CHUNK_BYTES) else "broken"
            finally:
                writer.transport.abort()
    except TimeoutError:
        pass
    except OSError:
        result = "broken"
    return [result, (clock() - start_s) * 1000]


_OF_LINKS = (filter_packets, count_packets, passed_bytes, node_packets, dropped_packets, probe)
_OF_DISKS = (fill, unfill, refusal, wipe, back_up, restore, damage_file, corrupt_table_rows)
COMMANDS: dict[str, Callable[..., Any]] = {command.__name__: command for command in (*_OF_LINKS, *_OF_DISKS)}


def _iptables_restore(table: str, rules: list[str]) -> None:
    text = "\n".join([f"*{table}", *rules, "COMMIT", ""])
    command = ["iptables-restore"]
    ended = subprocess.run(command, input=text, capture_output=True, text=True, check=False)
    if ended.returncode:
        raise OSError(f"iptables-restore: {ended.stderr.strip()}")


def _counters(table: str, chain: str) -> list[list[str]]:
    """Return each line of an iptables chain's listing as words: packets, bytes, target, and the rest of the rule."""
    command = ["iptables", "-t", table, "-nvxL", chain]
    lines = subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()
    return [line.split() for line in lines]


def _files(directory: str) -> set[Path]:
    return {file.relative_to(directory) for file in Path(directory).rglob("*") if file.is_file()}


def _copy(source: str, target: str) -> None:
    """Copy a directory's contents. As root, preserve the files' owners, because the node may run as another user."""
    shutil.copytree(source, target, symlinks=True, dirs_exist_ok=True)
    for file in Path(source).rglob("*") if os.getuid() == 0 else ():
        original, copied = file.lstat(), target / file.relative_to(source)
        if copied.lstat().st_uid != original.st_uid:
            os.lchown(copied, original.st_uid, original.st_gid)


def _filler(disk: str) -> Path:
    return Path(disk) / "filler-of-the-harness"


def _free_bytes(disk: str) -> int:
    found = os.statvfs(disk)
    return found.f_bavail * found.f_frsize


async def _serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while line := await reader.readline():
        asked = json.loads(line)
        try:
            result = COMMANDS[asked["do"]](*asked["with"])
            response = {"result": await result if asyncio.iscoroutine(result) else result}
        except Exception as error:  # the harness must learn of any error
            response = {"error": f"{type(error).__name__}: {error}"}
        writer.write(json.dumps(response).encode() + b"\n")
    writer.close()


async def _echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(OSError):
        writer.write(await reader.read(CHUNK_BYTES))


async def main() -> None:
    """Run the command server and the echo server until the process is killed."""
    async with await asyncio.start_server(_echo, "0.0.0.0", ECHO_PORT):
        server = await asyncio.start_server(_serve, "0.0.0.0", AGENT_PORT)
        await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main())
