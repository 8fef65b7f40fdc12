"""A directory as the origin: objects stay whole after a crash at any point, nothing is left over, and corruption is
detected.
"""

import asyncio
import errno
import hashlib
import itertools
import os
import sys
import tempfile
import threading
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from impl.base.environment import RealDisk, RealRandom
from impl.base.errors import (
    NotAtOrigin,
    OriginChanged,
    OriginCorrupted,
    OriginError,
    OriginRefused,
    OriginUnavailable,
)
from impl.origin.remote.bucket.interface import ALWAYS, OriginCondition
from impl.origin.remote.bucket.retries import OriginLimits
from impl.origin.remote.bucket.tests.rig import open_directory
from impl.origin.remote.bucket.tree import DirectoryTree, ObjectMetadata

MEMORY = Path("/dev/shm")
QUICK = MEMORY if os.access(MEMORY, os.W_OK) else None
LIMITS = OriginLimits(part_bytes=100, attempts_max=1)
CRASHED = 9


def opened(root: Path) -> DirectoryTree:
    tree = DirectoryTree(root, RealDisk(), RealRandom())
    tree.open()
    return tree


def put(tree: DirectoryTree, key: str, *bodies: bytes, condition: OriginCondition = ALWAYS) -> str:
    """Put an object with these parts, and return its etag."""
    parts = tuple(tree.keep(key, body, hashlib.sha256(body).hexdigest()) for body in bodies)
    etag = hashlib.sha256(b"".join(bodies)).hexdigest()
    try:
        tree.commit(ObjectMetadata(key, etag, 1, "text/plain", {}, parts), condition)
    except OriginError:
        tree.drop(key, parts)
        raise
    return etag


def body_of(tree: DirectoryTree, key: str) -> bytes | None:
    try:
        return tree.read(key, 0, 10_000, None)[1]
    except NotAtOrigin:
        return None


def leftovers(root: Path) -> list[str]:
    """Return the files and directories below `root` that no object needs."""
    tree = opened(root)
    needed: set[Path] = set()
    for each in tree.page("", None, 1000).objects:
        about = tree.about(each.key)
        directory, stem = tree._at(each.key)
        needed |= {directory / f"{stem}=m", *(directory / f"{stem}=b.{part.token}" for part in about.parts)}
    below = (root / "objects").rglob("*")
    found = {path for path in below if path not in needed and (path.is_file() or not any(path.iterdir()))}
    notes = {path for path in (root / "notes").rglob("*") if path.parent != tree._mine and path != tree._mine}
    tree.close()
    return sorted(str(path.relative_to(root)) for path in found | notes)


# -- crashes

A, B, C = b"first" * 20, b"second" * 20, b"third" * 20
SCENARIO: Sequence[tuple[str, tuple[bytes, ...] | None]] = (
    ("a", (A,)),
    ("a", (B, C)),
    ("deep/er/b", (A, B)),
    ("a", None),
    ("deep/er/b", (C,)),
    ("deep/er/b", None),
)


def live_until(root: Path, calls: int) -> int:
    """Run `SCENARIO` in a child process that crashes after `calls` file system calls.

    Returns:
        The number of steps that the child finished, or -1 if it ended without a crash.
    """
    reading, writing = os.pipe()
    child = os.fork()
    if not child:
        left = itertools.count(calls, -1)

        def count(event: str, _: object) -> None:
            if event in ("open", "os.rename", "os.remove", "os.mkdir", "os.rmdir") and next(left) == 0:
                os._exit(CRASHED)

        try:
            sys.addaudithook(count)
            tree = opened(root)
            for key, bodies in SCENARIO:
                if bodies is None:
                    tree.delete(key, None)
                else:
                    put(tree, key, *bodies)
                os.write(writing, b".")
            os._exit(0)
        finally:
            os._exit(1)
    os.close(writing)
    with os.fdopen(reading, "rb") as pipe:
        steps = len(pipe.read())
    status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    assert status in (0, CRASHED), f"the child failed at call {calls}"
    return steps if status else -1


def states(steps: int) -> dict[str, bytes | None]:
    found: dict[str, bytes | None] = {"a": None, "deep/er/b": None}
    for key, bodies in SCENARIO[:steps]:
        found[key] = None if bodies is None else b"".join(bodies)
    return found


@pytest.mark.deep
def test_a_crash_at_any_call_leaves_objects_whole_and_nothing_else() -> None:
    with ProcessPoolExecutor(1, get_context("spawn")) as pool:  # only a process without threads can fork safely
        pool.submit(crash_at_each_call).result()


def crash_at_each_call() -> None:
    crashes = 0
    for calls in range(1000):
        with tempfile.TemporaryDirectory(dir=QUICK) as directory:
            root = Path(directory)
            steps = live_until(root, calls)
            if steps < 0:
                break
            crashes += 1
            tree = opened(root)
            found = {key: body_of(tree, key) for key in ("a", "deep/er/b")}
            tree.close()
            assert found in (states(steps), states(steps + 1)), f"crashed at call {calls}, after {steps} steps"
            assert leftovers(root) == [], f"crashed at call {calls}, after {steps} steps"
    assert crashes > 80, "the scenario was not interrupted everywhere"


def test_files_of_a_live_writer_are_not_swept(tmp_path: Path) -> None:
    one = opened(tmp_path)
    part = one.keep("a", A, hashlib.sha256(A).hexdigest())
    other = opened(tmp_path)
    one.commit(ObjectMetadata("a", "etag", 1, "text/plain", {}, (part,)), ALWAYS)
    assert body_of(other, "a") == A
    one.close()
    other.close()
    assert leftovers(tmp_path) == []


# -- lost answers


def written(tree: DirectoryTree, body: bytes) -> ObjectMetadata:
    part = tree.keep("a", body, hashlib.sha256(body).hexdigest())
    return ObjectMetadata("a", f"etag of {part.token}", 1, "text/plain", {}, (part,))


def test_a_commit_whose_response_was_lost_may_be_repeated(tmp_path: Path) -> None:
    tree = opened(tmp_path)
    put(tree, "a", A)
    about = written(tree, B)
    for _ in range(3):
        tree.commit(about, ALWAYS)
        assert body_of(tree, "a") == B
    tree.close()
    assert leftovers(tmp_path) == []


def test_a_commit_that_is_repeated_after_the_object_was_replaced_changes_nothing(tmp_path: Path) -> None:
    """The parts of the first object are deleted by now, so the repeated commit must not refer to them again."""
    tree = opened(tmp_path)
    about = written(tree, A)
    tree.commit(about, ALWAYS)
    put(tree, "a", B)
    with pytest.raises(OriginChanged):
        tree.commit(about, ALWAYS)
    assert body_of(tree, "a") == B
    tree.delete("a", None)
    with pytest.raises(OriginChanged):
        tree.commit(about, ALWAYS)
    tree.close()
    assert leftovers(tmp_path) == []


# -- several at once


def test_concurrent_conditional_puts_lose_no_update(tmp_path: Path) -> None:
    trees = [opened(tmp_path) for _ in range(2)]
    put(trees[0], "n", b"0")
    wins: list[int] = []

    def count(tree: DirectoryTree) -> None:
        for _ in range(30):
            about, body = tree.read("n", 0, 100, None)
            try:
                put(tree, "n", b"%d" % (int(body) + 1), condition=OriginCondition(if_match=about.etag))
            except OriginChanged:
                continue
            wins.append(int(body) + 1)

    threads = [threading.Thread(target=count, args=(tree,)) for tree in trees * 2]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert sorted(wins) == list(range(1, len(wins) + 1)) and len(wins) >= 30
    assert body_of(trees[0], "n") == b"%d" % len(wins)
    for tree in trees:
        tree.close()
    assert leftovers(tmp_path) == []


@pytest.mark.deep
def test_readers_see_one_object_or_the_other_while_it_is_replaced_and_deleted(tmp_path: Path) -> None:
    tree = opened(tmp_path)
    bodies = [(letter * 100, letter * 50) for letter in (b"x", b"y")]
    is_over = threading.Event()
    faults: list[object] = []

    def read() -> None:
        while not is_over.is_set():
            try:
                body = body_of(tree, "a/b")
            except OriginUnavailable:
                continue
            except OriginError as error:
                faults.append(error)
                return
            if body not in (None, b"x" * 150, b"y" * 150):
                faults.append(body)

    readers = [threading.Thread(target=read) for _ in range(2)]
    for reader in readers:
        reader.start()
    for turn in range(60):
        put(tree, "a/b", *bodies[turn % 2])
        if turn % 3 == 0:
            tree.delete("a/b", None)
    is_over.set()
    for reader in readers:
        reader.join()
    tree.close()
    assert faults == []


# -- corruption, and disks that fail


@settings(max_examples=60, deadline=None)
@given(st.integers(0, 10_000), st.integers(0, 7), st.integers(0, 140))
def test_a_flipped_bit_anywhere_is_seen_by_whole_reads_and_by_ranges(at: int, bit: int, start: int) -> None:
    with tempfile.TemporaryDirectory(dir=QUICK) as directory:
        tree = opened(Path(directory))
        put(tree, "a", b"x" * 100, b"y" * 50)
        files = sorted(path for path in (Path(directory) / "objects").iterdir())
        content = b"".join(file.read_bytes() for file in files)
        at %= len(content)
        for file in files:
            size_bytes = file.stat().st_size
            if at < size_bytes:
                corrupt = bytearray(file.read_bytes())
                corrupt[at] ^= 1 << bit
                file.write_bytes(corrupt)
                break
            at -= size_bytes
        with pytest.raises(OriginCorrupted):
            tree.read("a", 0, 150, None)
        try:
            assert tree.read("a", start, 150, None)[1] == (b"x" * 100 + b"y" * 50)[start:]
        except OriginCorrupted:
            pass
        put(tree, "a", b"rewritten")
        assert body_of(tree, "a") == b"rewritten"
        tree.close()


def test_a_part_that_is_gone_is_corruption_and_not_a_missing_object(tmp_path: Path) -> None:
    tree = opened(tmp_path)
    put(tree, "a", A)
    next((tmp_path / "objects").glob("*=b.*")).unlink()
    with pytest.raises(OriginCorrupted):
        body_of(tree, "a")
    tree.delete("a", None)
    tree.close()
    assert leftovers(tmp_path) == []


class FailingDisk(RealDisk):
    """A disk whose writes fail with the error number `errno` while that is set."""

    def __init__(self) -> None:
        self.errno: int | None = None

    def write_durably(self, file: Path, chunks: Sequence[bytes]) -> None:
        if self.errno is not None:
            raise OSError(self.errno, os.strerror(self.errno))
        super().write_durably(file, chunks)


@pytest.mark.parametrize(
    ("number", "kind"),
    ((errno.ENOSPC, OriginRefused), (errno.EROFS, OriginRefused), (errno.EIO, OriginUnavailable)),
)
def test_a_full_or_read_only_disk_is_a_refusal_and_an_io_error_is_an_outage(
    number: int, kind: type[OriginError], tmp_path: Path
) -> None:
    async def scenario() -> None:
        disk = FailingDisk()
        origin_bucket = open_directory(tmp_path, LIMITS, disk)
        await origin_bucket.put("a", A)
        disk.errno = number
        for body in (b"small", B):
            with pytest.raises(kind):
                await origin_bucket.put("a", body)
        disk.errno = None
        fetched = await origin_bucket.get("a")
        assert b"".join([piece async for piece in fetched.chunks]) == A
        await origin_bucket.close()

    asyncio.run(scenario())
    assert leftovers(tmp_path) == []


def test_a_put_that_is_refused_leaves_no_part_behind(tmp_path: Path) -> None:
    async def scenario() -> None:
        origin_bucket = open_directory(tmp_path, LIMITS)
        await origin_bucket.put("a", A)
        for body in (b"small", B):
            with pytest.raises(OriginChanged):
                await origin_bucket.put("a", body, if_absent=True)
        # at once, not only when the next process cleans up
        assert len(list((tmp_path / "objects").iterdir())) == 2
        assert [path.name for path in next((tmp_path / "notes").iterdir()).iterdir()] == ["lock"]
        await origin_bucket.close()

    asyncio.run(scenario())


# -- what is no origin


def test_a_directory_with_foreign_files_or_another_format_is_refused_and_unchanged(tmp_path: Path) -> None:
    strange, other = tmp_path / "strange", tmp_path / "other"
    strange.mkdir()
    (strange / "thesis.tex").write_text("years of work")
    other.mkdir()
    (other / "format").write_text("amberio archive 99\n")
    for root, message in ((strange, "thesis.tex"), (other, "another format")):
        with pytest.raises(OriginRefused, match=message):
            asyncio.run(open_directory(root, LIMITS).list())
    assert [path.name for path in strange.iterdir()] == ["thesis.tex"]


def test_an_unmounted_origin_is_unavailable_and_its_mount_point_stays_empty(tmp_path: Path) -> None:
    root, elsewhere = tmp_path / "mount", tmp_path / "elsewhere"

    async def scenario() -> None:
        origin_bucket = open_directory(root, LIMITS)
        with pytest.raises(OriginUnavailable, match="no directory"):
            await origin_bucket.put("a", A)
        root.mkdir()
        await origin_bucket.put("a", A)
        root.rename(elsewhere)
        root.mkdir()  # as an empty mount point
        for step in (origin_bucket.put("b", A), origin_bucket.head("a"), origin_bucket.list()):
            with pytest.raises(OriginUnavailable, match="mount it again"):
                await step
        again = open_directory(root, LIMITS, was_there=True)
        with pytest.raises(OriginUnavailable, match="mount it again"):
            await again.put("b", A)
        assert list(root.iterdir()) == []
        root.rmdir()
        elsewhere.rename(root)
        assert (await origin_bucket.head("a")).size_bytes == (await again.head("a")).size_bytes == len(A)
        await origin_bucket.close()
        await again.close()

    asyncio.run(scenario())
