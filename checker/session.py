"""What a process keeps between runs if it verifies many short ones: a resident TLC, manifests and trace modules."""

from pathlib import Path

from checker.replay.driver import Driver, driver_of
from checker.tla import tlc
from checker.trace import manifest as manifests
from checker.trace.manifest import Manifest


class Session:
    """Pass one to `verify` for each run. It uses the default TLC, and the specs must not change while it is in use.

    Raises CannotCheck if there is no TLC or no Java.
    """

    def __init__(self) -> None:
        self.tool = tlc.locate().with_resident()
        self._manifests: dict[Path, Manifest] = {}
        self._drivers: dict[Path, Driver] = {}

    def manifest(self, file: Path) -> Manifest:
        """Return the manifest in a file, which is read only once. Raises CannotCheck if it is invalid."""
        file = file.resolve()
        if file not in self._manifests:
            self._manifests[file] = manifests.read(file)
        return self._manifests[file]

    def driver(self, manifest: Manifest) -> Driver:
        """Return the trace module of a manifest, which is parsed only once. Raises CannotCheck if it is invalid."""
        if manifest.path not in self._drivers:
            self._drivers[manifest.path] = driver_of(manifest)
        return self._drivers[manifest.path]
