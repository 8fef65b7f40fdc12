"""A Dask cluster of real processes on this machine: a scheduler, and workers that can be killed one by one."""

import json
import os
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from distributed import Client

from integration.support.cluster import wait_until

STOP_S = 20.0


class Farm:
    """A local Dask cluster: a scheduler at `address`, a `client` connected to it, and `workers` keyed by name."""

    def __init__(self, folder: Path, settings: Mapping[str, str]) -> None:
        self._folder = folder
        self._environment = os.environ | settings
        about = folder / "scheduler.json"
        self.scheduler = self._start(
            "scheduler", "--host", "127.0.0.1", "--port", "0", "--no-dashboard", "--scheduler-file", str(about)
        )
        self.workers: dict[str, subprocess.Popen[bytes]] = {}
        try:
            wait_until(lambda: about.is_file() and about.stat().st_size > 0)
            self.address = str(json.loads(about.read_text())["address"])
            self.client = Client(self.address, set_as_default=False)
        except BaseException:
            self.scheduler.kill()
            raise

    def add(self, *names: str) -> None:
        """Start a single-threaded worker for each name, and wait until the scheduler lists them all.

        A worker that dies is not restarted.
        """
        for name in names:
            self.workers[name] = self._start(
                *("worker", self.address, "--host", "127.0.0.1", "--name", name, "--nthreads", "1"),
                *("--no-nanny", "--no-dashboard", "--local-directory", str(self._folder / name)),
            )
        wait_until(lambda: set(names) <= self.alive())

    def alive(self) -> set[str]:
        """Return the names of the workers that are registered with the scheduler."""
        return {str(about["name"]) for about in self.client.scheduler_info(n_workers=-1)["workers"].values()}

    def busy(self) -> dict[str, tuple[str, ...]]:
        """Return a mapping from the name of each busy worker to the keys of the tasks that it is processing."""
        names = {at: str(about["name"]) for at, about in self.client.scheduler_info(n_workers=-1)["workers"].items()}
        return {names.get(at, at): tuple(map(str, keys)) for at, keys in self.client.processing().items() if keys}

    def kill(self, name: str) -> None:
        self.workers[name].kill()
        self.workers[name].wait(STOP_S)

    @contextmanager
    def killed_midway(self, name: str) -> Iterator[None]:
        """Kill the named worker during the `with` block, as soon as all workers are busy.

        Raises:
            AssertionError: The workers were never all busy, so no task was interrupted.
        """
        had: list[tuple[str, ...]] = []

        def watch() -> None:
            wait_until(lambda: self.busy().keys() == self.workers.keys())
            had.append(self.busy()[name])
            self.kill(name)

        watching = threading.Thread(target=watch)
        watching.start()
        yield
        watching.join()
        assert had and had[0], f"{name} had nothing to do when it was killed"
        wait_until(lambda: name not in self.alive())

    def stop(self) -> None:
        self.client.close()
        for process in (*self.workers.values(), self.scheduler):
            process.kill()  # the results of unfinished tasks are not needed
            process.wait(STOP_S)

    def _start(self, *arguments: str) -> subprocess.Popen[bytes]:
        with (self._folder / "log").open("ab") as log:
            command = [sys.executable, "-m", "dask", *arguments]
            return subprocess.Popen(command, cwd=self._folder, env=self._environment, stdout=log, stderr=log)


@contextmanager
def farm(folder: Path, settings: Mapping[str, str] | None = None) -> Iterator[Farm]:
    """Start a Dask scheduler without workers, yield its `Farm`, and stop all of the farm's processes on exit.

    `settings` holds additional environment variables for the scheduler and the workers.
    """
    started = Farm(folder, settings or {})
    try:
        yield started
    finally:
        started.stop()
