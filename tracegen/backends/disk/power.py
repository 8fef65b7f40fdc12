"""The harness's control over FUSE disks, which lose unsynced data at a power cut and may have bad sectors."""

import asyncio
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths

PASSTHROUGH: Final = "tracegen.backends.disk.passthrough"
WRITE_BACK_S: Final = 1.0
"""The interval at which a disk makes all data durable without a sync. A kernel does the same, but less often."""
MOUNTED_S: Final = 20.0
RESPONSE_S: Final = 60.0
ENDS_S: Final = 10.0
POLL_S: Final = 0.01
PARTS: Final = "parts/" + "[0-9a-f]" * 64
"""The glob pattern of the files that can get bad sectors: parts of object bodies, named by their SHA-256."""


class MountedDisk:
    """A FUSE disk that a separate process serves at `mountpoint`, with its files stored in `backing_store`.

    The process runs as `python -m MODULE BACKING_STORE MOUNTPOINT ARGUMENTS...`, and writes its errors to `log`. It
    must unmount the disk and exit when its standard input is closed.
    """

    def __init__(self, module: str, backing_store: Path, mountpoint: Path, log: Path, arguments: Sequence[str]) -> None:
        self._module = module
        self._arguments = arguments
        self._backing_store = backing_store.absolute()  # libfuse changes the directory of its process
        self._mountpoint = mountpoint.absolute()
        self._log = log
        self._process: asyncio.subprocess.Process | None = None

    async def mount(self, owner: tuple[int, int] | None = None) -> None:
        """Start the disk's process, and wait until the disk is mounted.

        Args:
            owner: The user id and group id for the disk's root directory, or None to leave its owner unchanged.

        Raises:
            HarnessError: The mount failed or timed out. The message includes the last line of the process's log.
        """
        for directory in (self._backing_store, self._mountpoint):
            directory.mkdir(parents=True, exist_ok=True)
        if owner is not None:
            os.chown(self._backing_store, *owner)
        with self._log.open("ab") as log:
            self._process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-m", self._module),
                *(str(self._backing_store), str(self._mountpoint), *self._arguments),
                stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE, stderr=log,
                start_new_session=True,
            )  # fmt: skip
        clock = asyncio.get_running_loop().time
        end_s = clock() + MOUNTED_S
        while not os.path.ismount(self._mountpoint):  # noqa: ASYNC240  # a local stat
            if self._process.returncode is not None or clock() > end_s:
                output = self._log.read_text(encoding="utf-8", errors="backslashreplace").strip().splitlines()
                raise HarnessError(
                    f"the disk {self._mountpoint} cannot be mounted: {output[-1] if output else 'no output'}"
                )
            await asyncio.sleep(POLL_S)

    async def unmount(self) -> None:
        """Make the disk's process unmount the disk and exit. Kill the process if it takes longer than `ENDS_S`."""
        if self._process is None or self._process.stdin is None:
            return
        self._process.stdin.close()
        try:
            async with asyncio.timeout(ENDS_S):
                await self._process.wait()
        except TimeoutError:
            self._process.kill()
            await self._process.wait()


class PoweredDisk(MountedDisk):
    """A node's FUSE disk, on which the harness can simulate power cuts, which lose unsynced data, and bad sectors."""

    def __init__(self, backing_store: Path, mountpoint: Path, log: Path, write_back_s: float = WRITE_BACK_S) -> None:
        super().__init__(PASSTHROUGH, backing_store, mountpoint, log, (str(write_back_s),))

    def hold(self) -> None:
        """Suspend the periodic write-back until the next power cut, so that only syncs make data durable."""
        self._send("hold")

    async def cut(self) -> int:
        """Simulate a power cut by discarding all unsynced data, and return the number of lost changes.

        The processes that used the disk must be dead.
        """
        return await self._ask("cut")

    async def make_part_unreadable(self) -> bool:
        """Make reads of the newest readable part file (a piece of an object's body) fail until the file is replaced.

        Returns:
            Whether there was such a file.
        """
        return bool(await self._ask(f"spoil {PARTS}"))

    async def _ask(self, command: str) -> int:
        process = self._send(command)
        assert process.stdout is not None
        try:
            async with asyncio.timeout(RESPONSE_S):
                return int(await process.stdout.readline())
        except (ValueError, TimeoutError, ConnectionError) as error:
            raise HarnessError(f"the disk at {self._mountpoint} does not respond to {command!r}: {error!r}") from error

    def _send(self, word: str) -> asyncio.subprocess.Process:
        if self._process is None or self._process.stdin is None:
            raise HarnessError(f"{self._mountpoint} is not mounted")
        self._process.stdin.write(f"{word}\n".encode())
        return self._process


def powered_disk(run_paths: RunPaths, node: str) -> PoweredDisk:
    """Return a FUSE disk for a node's data directory in a run. The caller must mount the disk."""
    return PoweredDisk(run_paths.backing_stores / node, run_paths.disks / node, run_paths.log(f"{node}-disk"))
