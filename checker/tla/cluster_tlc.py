"""Runs TLC on the machines of a Dask cluster: the generated modules are sent as text, and TLC's outcome comes back.

Each worker has its own TLC and Java: what `checker tlc status` shows there. If a lock file applies to the command, a
worker with other jars refuses the work.
"""

import tempfile
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.support.dask_cluster import DaskCluster, RemoteCall
from checker.tla import installation, tlc
from checker.tla.libraries import module_texts

SENT: Final = (".tla", ".cfg")
Texts = Mapping[str, str]
"""A mapping from the names of files to their contents."""


class ClusterTlc:
    """An implementation of `tlc.Replayer` that runs TLC on the workers of a Dask cluster."""

    def __init__(self, cluster: DaskCluster, *, is_depth_first: bool = False) -> None:
        self._cluster = cluster
        self._is_depth_first = is_depth_first

    def replay(self, module: Path, libraries: Sequence[Path], heap_mb: int, timeout_s: float | None) -> tlc.TlcResult:
        """Send a trace module, its configuration and its libraries to a Dask worker, and return TLC's result there.

        Raises CannotCheck if the cluster fails, or if the worker cannot start TLC.
        """
        modules = {f"{name}.tla": text for name, text in module_texts(libraries).items()}
        locked = installation.locked_checksums()
        arguments = (module.name, _texts(module.parent), modules, heap_mb, timeout_s, self._is_depth_first, locked)
        return self._cluster.call(RemoteCall(f"a partition of the trace ({module.stem})", replay_texts, arguments))

    def depth_first(self) -> "ClusterTlc":
        return ClusterTlc(self._cluster, is_depth_first=True)

    def stop(self) -> None:
        self._cluster.stop()


def replay_texts(
    name: str,
    beside: Texts,
    libraries: Texts,
    heap_mb: int,
    timeout_s: float | None,
    is_depth_first: bool,
    locked: tuple[str, str] | None,
) -> tlc.TlcResult:
    """Write TLA+ files to a scratch directory on a Dask worker, run the worker's TLC, and return its result.

    Args:
        name: The file name of the trace module to run.
        beside: The contents of that module and of the other files in its folder, by file name.
        libraries: The contents of the library modules, by file name.
        locked: The checksums of the jars that the command's lock file names, or None if it has no lock file.

    Raises:
        CannotCheck: The worker cannot find or start TLC, or its TLC is not the locked one.
    """
    tool = tlc.locate().depth_first() if is_depth_first else tlc.locate()
    if locked and tuple(locked) != installation.checksums_of(tool.jar, tool.community):
        raise CannotCheck(
            f"a worker's TLC, {tool.jar}, is not the one that {installation.LOCK_FILE} names; copy the two locked jars "
            f"into a folder of each worker, and name tla2tools.jar in its ${tlc.JAR_VARIABLE}"
        )
    with tempfile.TemporaryDirectory(prefix="checker-") as scratch:
        folders = Path(scratch) / "beside", Path(scratch) / "libraries"
        for folder, texts in zip(folders, (beside, libraries), strict=True):
            _write(folder, texts.items())
        return tool.replay(folders[0] / name, folders[1:], heap_mb, timeout_s)


def _texts(folder: Path) -> Texts:
    return {file.name: file.read_text(encoding="utf-8") for file in folder.iterdir() if file.suffix in SENT}


def _write(folder: Path, texts: Iterable[tuple[str, str]]) -> None:
    folder.mkdir()
    for name, text in texts:
        (folder / name).write_text(text, encoding="utf-8")
