"""Runs jobs in worker processes, on this machine or on a Dask cluster, with a bounded number in flight.

A job may leave run directories, which are brought back from a Dask worker. If that worker dies, Dask repeats the job
elsewhere. A process is reused for many jobs, so that it imports its code and starts TLC only once.
"""

import io
import shutil
import signal
import sys
import tempfile
import zipfile
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Final, Generic, TypeVar

from checker.errors import CannotCheck
from checker.support.dask_cluster import RemoteCall, connect
from tracegen.backends.child import Child, call_in_child
from tracegen.core.errors import HarnessError

T = TypeVar("T")
SAME_EVERYWHERE: Final = ("impl", "tracegen", "checker")
"""The packages that determine a result. Their code must be the same on all machines."""
CLEAN_UP_S: Final = 90.0
"""The time that interrupted jobs get to stop their nodes, before their processes are killed."""


@dataclass(frozen=True)
class Job(Generic[T]):
    """A piece of work for a worker process.

    Attributes:
        name: A name for messages, which no other job of the same caller has.
        function: A picklable function. Its argument is the directory in which it may leave run directories.
    """

    name: str
    function: Callable[[Path], T]


@dataclass(frozen=True)
class Workers:
    """The processes that execute jobs.

    Attributes:
        runs: The directory of this machine in which the jobs' run directories end up.
        count: The number of local processes, if there is no Dask cluster.
        cluster: The address of a Dask scheduler, or None to run on this machine.
        first: A line of Python that each process runs when it starts.
    """

    runs: Path
    count: int = 1
    cluster: str | None = None
    first: str = "pass"

    def results(self, jobs: Iterable[Job[T]]) -> Generator[tuple[str, T | HarnessError], None, None]:
        """Run the jobs, and yield the name and the result of each as it ends.

        The next job is taken only when a process is free, so it may depend on earlier results. A `HarnessError` of a
        job, such as `ChildDied`, is its result. Closing the generator stops the local jobs, and waits until they have
        cleaned up. A job on a Dask worker runs to its end.

        Raises:
            HarnessError: The Dask cluster cannot be used.
        """
        if self.cluster is None:
            yield from self._here(iter(jobs))
            return
        try:
            with connect(self.cluster, SAME_EVERYWHERE) as cluster:
                calls = (RemoteCall(job.name, _on_dask_worker, (job, self.first)) for job in jobs)
                for name, result, packed in cluster.each(calls):
                    _unpack(packed, self.runs)
                    yield name, result
        except CannotCheck as error:
            raise HarnessError(str(error)) from error

    def _here(self, jobs: Iterator[Job[T]]) -> Iterator[tuple[str, T | HarnessError]]:
        idle: list[Child] = []
        running: dict[Future[T | HarnessError], tuple[str, Child]] = {}
        with ThreadPoolExecutor(self.count) as pool:
            try:
                while True:
                    for job in islice(jobs, self.count - len(running)):
                        child = idle.pop() if idle else Child(self.first)
                        running[pool.submit(_result, child.call, job, self.runs)] = job.name, child
                    if not running:
                        return
                    for finished in wait(running, return_when=FIRST_COMPLETED).done:
                        name, child = running.pop(finished)
                        idle += [child] if child.is_alive else []
                        yield name, finished.result()
            finally:
                for _, child in running.values():
                    child.send_signal(signal.SIGTERM)
                for stuck in wait(running, CLEAN_UP_S).not_done:
                    running[stuck][1].send_signal(signal.SIGKILL)
                wait(running)
                for child in (*idle, *(child for _, child in running.values())):
                    child.end()


def _result(call: Callable[..., T], job: Job[T], runs: Path) -> T | HarnessError:
    try:
        return call(_in_child, job, runs)
    except HarnessError as error:
        return error


def _in_child(job: Job[T], runs: Path) -> T:
    """Execute a job so that it cleans up when it is told to stop."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    return job.function(runs)


def _on_dask_worker(job: Job[T], first: str) -> tuple[str, T | HarnessError, bytes]:
    """Execute a job, and return its name, its result and a ZIP archive of the run directories that it has left."""
    packed = io.BytesIO()
    with tempfile.TemporaryDirectory(prefix="tracegen-") as scratch:
        (runs := Path(scratch)).chmod(0o711)  # nodes may run as another user
        result = _result(lambda *call: call_in_child(*call, first=first), job, runs)
        with zipfile.ZipFile(packed, "w", zipfile.ZIP_DEFLATED, strict_timestamps=False) as archive:
            for path in sorted(each for each in runs.rglob("*") if each.is_file() or each.is_dir()):
                archive.write(path, path.relative_to(runs))
    return job.name, result, packed.getvalue()


def _unpack(packed: bytes, runs: Path) -> None:
    with zipfile.ZipFile(io.BytesIO(packed)) as archive:
        for name in {each.partition("/")[0] for each in archive.namelist()} - {"", ".", ".."}:
            shutil.rmtree(runs / name, ignore_errors=True)
        archive.extractall(runs)
