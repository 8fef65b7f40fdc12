"""Tries seeds on a Dask cluster: sends out chunks, and gets back their outcomes and the run directories to keep.

If a worker dies, its chunk is tried again elsewhere. This is safe: workers store nothing, and the same seed gives the
same run.
"""

import io
import shutil
import tempfile
import zipfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Final

import msgspec

from checker.dask_cluster import Call, DaskCluster, connect
from checker.errors import CannotCheck
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import IN_MEMORY
from tracegen.search.swarm.child import call_in_child
from tracegen.search.swarm.pool import Chunk, TryChunks, try_chunk
from tracegen.search.swarm.trial import Outcome

SAME_EVERYWHERE: Final = ("impl", "tracegen", "checker")
"""The packages that determine a seed's outcome; their versions must match."""

Packed = bytes
"""A run directory as a ZIP archive; empty if the run was not kept."""


@contextmanager
def cluster_workers(address: str) -> Iterator[TryChunks]:
    """The workers of the cluster with this scheduler address. Raises HarnessError if they cannot try chunks."""
    try:
        with connect(address, SAME_EVERYWHERE) as cluster:
            yield lambda chunks: _try_there(cluster, chunks)
    except CannotCheck as error:
        raise HarnessError(str(error)) from error


def _try_there(cluster: DaskCluster, chunks: Iterable[Chunk]) -> Iterator[list[Outcome]]:
    keeps = dict[int, Path]()

    def calls() -> Iterator[Call[list[tuple[Outcome, Packed]]]]:
        for chunk in chunks:
            keeps.update(dict.fromkeys(chunk.seeds, chunk.keep))
            yield Call(f"seeds {chunk.seeds[0]} to {chunk.seeds[-1]}", call_in_child, (try_packed, chunk))

    for packed in cluster.each(calls()):
        yield [_kept(outcome, archive, keeps.pop(outcome.seed)) for outcome, archive in packed]


def try_packed(chunk: Chunk) -> list[tuple[Outcome, Packed]]:
    """Runs on a worker's machine: try the seeds, and pack the runs to keep."""
    with tempfile.TemporaryDirectory(prefix="amberio-kept-", dir=IN_MEMORY) as keep:
        outcomes = try_chunk(replace(chunk, keep=Path(keep)))
        return [
            (msgspec.structs.replace(outcome, kept=""), _pack(Path(outcome.kept)) if outcome.kept else b"")
            for outcome in outcomes
        ]


def _pack(run: Path) -> Packed:
    archive = io.BytesIO()
    with zipfile.ZipFile(archive, "w", zipfile.ZIP_DEFLATED) as packed:
        for path in sorted(run.rglob("*")):
            packed.write(path, path.relative_to(run))
    return archive.getvalue()


def _kept(outcome: Outcome, archive: Packed, keep: Path) -> Outcome:
    """Unpack a kept run on this machine, and return the outcome with its new path."""
    if not archive:
        return outcome
    place = keep / str(outcome.seed)
    shutil.rmtree(place, ignore_errors=True)
    place.mkdir(parents=True)
    with zipfile.ZipFile(io.BytesIO(archive)) as packed:
        packed.extractall(place)
    return msgspec.structs.replace(outcome, kept=str(place))
