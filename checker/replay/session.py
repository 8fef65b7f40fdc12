"""Keeps TLC's JVM, manifests and trace modules between checks, for a process that verifies many short runs."""

from pathlib import Path

from checker.replay.driver import Driver, driver_of
from checker.tla import tlc
from checker.trace import manifest as manifests
from checker.trace.manifest import Manifest


class Session:
    """A cache of TLC's JVM and of parsed manifests and specs, which speeds up the verification of many short runs.

    Pass the same session to each call of `verify`, as `Options.session`. The session uses the default TLC. The specs
    must not change while the session is in use. The constructor raises CannotCheck if TLC or Java is missing.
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
