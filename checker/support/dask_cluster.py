"""Runs function calls on the machines of a Dask cluster, a bounded number at a time, and returns their results.

Nothing here knows TLC, traces or seeds. Calls must be repeatable: if a worker dies, Dask runs its call again on another
one, up to the limit in the scheduler's `distributed.scheduler.allowed-failures`. This module adds what Dask leaves
open: it limits how many calls are in flight, gives up if no worker is left, and makes sure that workers run the same
code as the caller, because another release could give another answer.

Dask is imported only when a cluster is used.
"""

import asyncio
import hashlib
import logging
import pickle
import sys
import time
import zlib
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, CancelledError, Executor, Future, wait
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache
from importlib.util import find_spec
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar

from checker.errors import CannotCheck

if TYPE_CHECKING:
    from distributed import Client

Returned = TypeVar("Returned")

CONNECT_S: Final = 10.0
"""The time limit for connecting to a Dask scheduler."""
ALONE_S: Final = 30.0
"""The longest time to wait while a cluster has no workers. Dask restarts a dead worker within a few seconds."""
POLL_EVERY_S: Final = 2.0
NOT_INSTALLED: Final = ("No module named 'checker", "deserialization of the task graph")
"""Fragments of the errors that a Dask worker and a Dask scheduler report if the checker is not installed there."""
NAMED_MAX: Final = 3
"""The maximum number of unfinished calls that an error message lists."""
LARGE_GRAPH: Final = {"distributed.admin.large-graph-warning-threshold": "1 GB"}
"""The Dask setting that suppresses warnings about large tasks.

Our calls are large on purpose: each carries all of its input, so that any worker can repeat it.
"""


@dataclass(frozen=True, slots=True)
class RemoteCall(Generic[Returned]):
    """A function call to run on a Dask worker. The call must be safe to repeat.

    Attributes:
        names: A description of the call for error messages, such as "seeds 11 to 20".
        function: A module-level function.
        arguments: The positional arguments, which must be picklable.
    """

    names: str
    function: Callable[..., Returned]
    arguments: tuple[object, ...]


@contextmanager
def connect(address: str, packages: Sequence[str] = ("checker",)) -> Iterator["DaskCluster"]:
    """Connect to a Dask scheduler, wait for at least one worker, and yield the cluster.

    Leaving the context cancels all unfinished calls.

    Args:
        address: The scheduler's address, such as tcp://10.0.0.5:8786.
        packages: The Python packages whose code must be the same on a worker as here. A call fails on any other worker.

    Raises:
        CannotCheck: Dask is not installed, no scheduler answers at the address, or no worker appears in time.
    """
    try:
        import dask
        from distributed import Client
    except ModuleNotFoundError as error:
        raise CannotCheck(
            f"--cluster needs {error.name}, which is missing; pip install 'amberio[cluster]', here and on the cluster"
        ) from None
    for name in ("distributed", "distributed.client"):
        logging.getLogger(name).setLevel(logging.CRITICAL)  # our own errors report lost workers
    asyncio.run(_see_scheduler(address))
    with dask.config.set(LARGE_GRAPH), Client(address, timeout=CONNECT_S, set_as_default=False) as client:
        try:
            client.wait_for_workers(1, timeout=ALONE_S)
        except TimeoutError:
            raise CannotCheck(_nobody(address)) from None
        cluster = DaskCluster(address, client, packages)
        try:
            yield cluster
        finally:
            cluster.stop()


async def _see_scheduler(address: str) -> None:
    """Raise CannotCheck unless a Dask scheduler answers at `address`.

    The check is needed because Dask's `Client` would wait forever for a peer that does not respond.
    """
    from distributed.core import rpc

    try:
        async with asyncio.timeout(2 * CONNECT_S), rpc(address, timeout=CONNECT_S) as asked:
            found = (await asked.identity())["type"]
        problem = "" if found == "Scheduler" else f"it is the address of a {found}"
    except TimeoutError:
        problem = "the listener does not respond"
    except (OSError, ValueError, MemoryError) as error:
        problem = str(error).partition("\n")[0] or "the listener uses another protocol"
    if problem:
        raise CannotCheck(
            f"no Dask scheduler answers at {address} ({problem}); start one with `dask scheduler`, and name the "
            "address that it prints"
        )


class DaskCluster:
    """A thread-safe connection to a Dask cluster, for running function calls on its workers.

    Use `connect` to get one.
    """

    def __init__(self, address: str, client: "Client", packages: Sequence[str]) -> None:
        self.address = address
        self._client = client
        self._packages = tuple(packages)
        self._executor: Executor = client.get_executor(pure=False)

    @property
    def threads(self) -> int:
        """The number of calls that the current workers can run at once. Raises CannotCheck if the scheduler is gone."""
        try:
            return sum(self._client.nthreads().values())
        except (OSError, TimeoutError, CancelledError) as error:
            raise self._lost() from error

    def call(self, call: RemoteCall[Returned]) -> Returned:
        """Run a call on a worker, wait for it, and return its result. An exception in the call is raised here.

        Raises:
            CannotCheck: The scheduler is gone, no worker is left, workers died repeatedly, or a worker has different
                code.
        """
        (returned,) = self.each([call])
        return returned

    def each(self, calls: Iterable[RemoteCall[Returned]]) -> Iterator[Returned]:
        """Run calls on the workers, and yield their results in the order of completion.

        No more calls are in flight than the cluster has threads. More would not be faster, and Dask would blame the
        queued calls too if one call killed their worker. An exception in a call is raised here, and cancels the
        unfinished calls.

        Raises:
            CannotCheck: The cluster could not run a call.
        """
        to_do = iter(calls)
        out: dict[Future[Returned], RemoteCall[Returned]] = {}
        try:
            while True:
                for call in islice(to_do, max(0, max(1, self.threads) - len(out))):
                    out[self._send(call)] = call
                if not out:
                    return
                for future in self._first(out):
                    yield self._returned(out.pop(future), future)
        finally:
            for future in out:
                future.cancel()

    def stop(self) -> None:
        """Cancel all unfinished calls, so that the threads which wait for them get CannotCheck.

        A call that a worker has already begun runs to its end, and its result is discarded.
        """
        self._executor.shutdown(wait=False)

    def _send(self, call: RemoteCall[Returned]) -> Future[Returned]:
        # Sent as bytes because Dask would search the arguments for tasks of its own, and does not compress them.
        sent = zlib.compress(pickle.dumps((call.function, call.arguments)), level=1)
        return self._executor.submit(_make, self._packages, code_digest(self._packages), sent)

    def _first(self, out: "dict[Future[Returned], RemoteCall[Returned]]") -> Collection[Future[Returned]]:
        """Wait until at least one of the futures in `out` is done, and return all that are done.

        Raises CannotCheck if the scheduler is gone, or if the cluster has had no worker for ALONE_S seconds.
        """
        seen_s = time.monotonic()
        while True:
            done, _ = wait(out, timeout=POLL_EVERY_S, return_when=FIRST_COMPLETED)
            if done:
                return done
            if self.threads:
                seen_s = time.monotonic()
            elif time.monotonic() - seen_s >= ALONE_S:
                raise CannotCheck(_nobody(self.address, [call.names for call in out.values()]))

    def _returned(self, call: RemoteCall[Returned], future: Future[Returned]) -> Returned:
        from distributed import KilledWorker

        try:
            return future.result()
        except KilledWorker as error:
            raise CannotCheck(
                f"{call.names}: given up after {error.allowed_failures + 1} deaths of workers at {self.address} "
                f"that had this (the last: {error.last_worker.address}); possibly out of memory"
            ) from None
        except CancelledError:
            raise self._lost() from None
        except (ModuleNotFoundError, RuntimeError) as error:
            if not any(text in str(error) for text in NOT_INSTALLED):
                raise
            raise CannotCheck(
                f"the cluster at {self.address} cannot deserialize the tasks; install the same Amberio on the "
                "machines of the scheduler and of every worker"
            ) from error

    def _lost(self) -> CannotCheck:
        return CannotCheck(f"the scheduler at {self.address} is gone, and all running tasks are lost")


@cache
def code_digest(packages: tuple[str, ...]) -> str:
    """Return a SHA-256 digest of the Python version and of the source code of `packages`, excluding their tests.

    Raises CannotCheck if one of the packages is not installed.
    """
    digest = hashlib.sha256(repr(sys.version_info[:2]).encode())
    for package in packages:
        spec = find_spec(package)
        if spec is None or not spec.submodule_search_locations:
            raise CannotCheck(f"there is no package {package}; install the same Amberio on every machine")
        (folder,) = map(Path, spec.submodule_search_locations)
        for file in sorted(folder.rglob("*.py")):
            name = file.relative_to(folder)
            if "tests" not in name.parts:
                digest.update(f"{package}/{name.as_posix()}\0".encode() + file.read_bytes())
    return digest.hexdigest()


def _make(packages: tuple[str, ...], digest: str, sent: bytes) -> Any:
    """Run a pickled and compressed call on a worker, and return its result.

    Raises CannotCheck if the `code_digest` of the worker's packages differs from the client's `digest`.
    """
    from distributed import get_worker

    try:
        if code_digest(packages) != digest:
            raise CannotCheck(
                "runs another Amberio or another Python than the client; install the same on both, as the "
                "answers could differ"
            )
        function, arguments = pickle.loads(zlib.decompress(sent))
        return function(*arguments)
    except CannotCheck as error:
        raise CannotCheck(f"the worker {get_worker().address}: {error}") from None


def _nobody(address: str, waiting: Sequence[str] = ()) -> str:
    more = f", and {len(waiting) - NAMED_MAX} more" if len(waiting) > NAMED_MAX else ""
    whose = f" while it had {', '.join(waiting[:NAMED_MAX])}{more}" if waiting else ""
    return f"the cluster at {address} had no worker for {ALONE_S:g} s{whose}; start some with `dask worker {address}`"
