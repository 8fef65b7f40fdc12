"""Test jobs for Icechunk, which stores arrays with commits and branches as Git does.

A branch is an object that is replaced only if it is unchanged since the commit's parent was read.
"""

import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from typing import Any

import icechunk
import numpy as np
import zarr
from job import KEY_ID, SECRET, md5, respond

BRANCH = "main"
CHUNK = 1000
WAIT_S = 60.0
"""The longest time for which writers wait for each other, so that a failed writer cannot hang the job."""


def repository(url: str, bucket: str, prefix: str) -> icechunk.Repository:
    return icechunk.Repository.open_or_create(
        icechunk.s3_storage(
            bucket=bucket,
            prefix=prefix,
            endpoint_url=url,
            allow_http=True,
            force_path_style=True,
            region="us-east-1",
            access_key_id=KEY_ID,
            secret_access_key=SECRET,
        )
    )


def numbers(writer: int, turn: int) -> np.ndarray[Any, Any]:
    """Return a chunk of incompressible numbers that depends only on the writer and the turn."""
    return np.random.default_rng([writer, turn]).integers(0, 2**31, CHUNK)


def commit(urls: list[str], bucket: str, prefix: str, writers: int, turns: int) -> dict[str, Any]:
    """Commit separate chunks to one branch from concurrent writers that are spread over the nodes at `urls`.

    In each turn, all writers start from the same snapshot. A writer that loses the race rebases and commits again.

    Returns:
        The number of lost races (`conflicts`), the outcomes of two final, concurrent commits to the same chunk
        (`quarrel`), and the digest of the array's expected contents (`md5`).
    """
    repository(urls[0], bucket, prefix)
    repositories = [repository(urls[number % len(urls)], bucket, prefix) for number in range(writers)]
    session = repositories[0].writable_session(BRANCH)
    shape = (writers * turns * CHUNK,)
    zarr.create_array(session.store, shape=shape, chunks=(CHUNK,), dtype="i8", fill_value=-1)
    session.commit("made")
    barrier = threading.Barrier(writers, timeout=WAIT_S)

    def write(number: int) -> int:
        conflicts = 0
        for turn in range(turns):
            session = repositories[number].writable_session(BRANCH)
            place = (number * turns + turn) * CHUNK
            zarr.open_array(session.store, mode="r+")[place : place + CHUNK] = numbers(number, turn)
            barrier.wait()
            for _ in range(10 * writers):
                try:
                    session.commit(f"writer {number} turn {turn}")
                    break
                except icechunk.ConflictError:
                    conflicts += 1
                    session.rebase(icechunk.ConflictDetector())
            else:
                raise AssertionError(f"writer {number} was always forestalled")
            barrier.wait()
        return conflicts

    with ThreadPoolExecutor(writers) as threads:
        conflicts = list(threads.map(write, range(writers)))
    quarrel = _quarrel(repositories)
    whole = np.concatenate([numbers(number, turn) for number in range(writers) for turn in range(turns)])
    return {"conflicts": sum(conflicts), "quarrel": quarrel, "md5": md5(whole.tobytes())}


def _quarrel(repositories: list[icechunk.Repository]) -> list[str]:
    """Commit to the same chunk from two sessions concurrently, and return both outcomes, sorted.

    An outcome is "committed", "rebased" or "refused". Neither commit may silently undo the other.
    """
    sessions = [repository.writable_session(BRANCH) for repository in repositories[:2]]
    for session in sessions:
        zarr.open_array(session.store, mode="r+")[:CHUNK] = numbers(0, 0)
    barrier = threading.Barrier(len(sessions), timeout=WAIT_S)

    def write(session: icechunk.Session) -> str:
        barrier.wait()
        try:
            session.commit("quarrel")
        except icechunk.ConflictError:
            try:
                session.rebase(icechunk.ConflictDetector())
            except icechunk.RebaseFailedError:
                return "refused"
            return "rebased"
        return "committed"

    with ThreadPoolExecutor(len(sessions)) as threads:
        return sorted(threads.map(write, sessions))


def _read(there: icechunk.Repository) -> dict[str, Any]:
    snapshots = [snapshot for snapshot in there.ancestry(branch=BRANCH) if snapshot.parent_id is not None]
    arrays = [zarr.open_array(there.readonly_session(snapshot_id=each.id).store, mode="r")[:] for each in snapshots]
    return {
        "history": [[each.message, int((array != -1).sum())] for each, array in zip(snapshots, arrays, strict=True)],
        "md5": md5(arrays[0].tobytes()),
        "tags": sorted(there.list_tags()),
    }


def read(url: str, bucket: str, prefix: str) -> dict[str, Any]:
    """Return a repository's `history`, its `tags`, and the `md5` of its newest contents.

    The history has a [message, number of written elements] pair for each commit, newest first.
    """
    return _read(repository(url, bucket, prefix))


def tidy(url: str, bucket: str, prefix: str) -> dict[str, Any]:
    """Tag the newest snapshot, expire the others, and delete everything that is no longer referenced.

    Returns:
        The results of `read` before and after the cleanup, and the number of deleted snapshots.
    """
    there = repository(url, bucket, prefix)
    before = _read(there)
    there.create_tag("kept", snapshot_id=there.lookup_branch(BRANCH))
    now = datetime.now(UTC)
    there.expire_snapshots(older_than=now)
    collected = there.garbage_collect(now)
    after = _read(repository(url, bucket, prefix))
    return {"before": before, "after": after, "deleted": collected.snapshots_deleted}


if __name__ == "__main__":
    respond(globals())
