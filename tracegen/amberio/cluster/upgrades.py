"""Support for upgrade tests: unpacking other releases of Amberio, and querying the versions of nodes.

The faults in `tracegen/faults/upgrade.py` use this. Only the package `impl` of another release is taken, and it runs
with the dependencies of the current release.
"""

import compileall
import io
import re
import shutil
import subprocess
import tempfile
import zipfile
from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Final

import msgspec

from checker.support.resources import package_directory
from checker.tla.user_cache import process_cache
from tracegen.amberio.cluster.client.sender import ROOT_KEY, Sender
from tracegen.amberio.cluster.next_release import make_next
from tracegen.amberio.cluster.probes import CONNECTED_S, is_connected
from tracegen.amberio.cluster.scripting import until
from tracegen.core.cluster import Cluster
from tracegen.core.errors import HarnessError

RESPONSE_S: Final = 10.0


@cache
def unpacked(release: str) -> Path:
    """Copy the server package `impl` of a release into a temporary directory, and return that directory.

    `release` is a source directory, a wheel or a git revision. The copy lasts as long as this process, and any user in
    a container can read it.

    Raises:
        HarnessError: The release cannot be found, or has no package `impl`.
    """
    return _readable(_copy_of(release))


@cache
def unpacked_next() -> Path:
    """Return a directory like those of `unpacked`, with the made-up release that follows this one."""
    directory = _copy_of(str(package_directory("impl").parent))
    make_next(directory)
    return _readable(directory)


def _copy_of(release: str) -> Path:
    directory = Path(tempfile.mkdtemp(prefix="release-", dir=process_cache()))
    if Path(release, "impl").is_dir():
        shutil.copytree(Path(release, "impl"), directory / "impl", ignore=shutil.ignore_patterns("tests"))
    else:
        archive = Path(release).read_bytes() if Path(release).is_file() else _from_git(release)
        with suppress(zipfile.BadZipFile), zipfile.ZipFile(io.BytesIO(archive)) as opened:
            names = (name for name in opened.namelist() if name.startswith("impl/") and "/tests/" not in name)
            opened.extractall(directory, names)
    if not (directory / "impl").is_dir():
        raise HarnessError(f"{release} has no package `impl`; name a wheel of Amberio")
    return directory


def _readable(directory: Path) -> Path:
    compileall.compile_dir(directory, quiet=2)  # a container cannot write here
    for path in (directory, *directory.rglob("*")):
        path.chmod(0o755 if path.is_dir() else 0o644)
    return directory


def running_from(directory: Path, program: Sequence[str]) -> tuple[str, ...]:
    """Return the command `program`, changed to run in `directory`.

    `python -m impl.server` and its worker processes then import the release that is in that directory.
    """
    return ("env", f"--chdir={directory}", *program)


class AmberioUpgrades:
    """The implementation of `Upgrades` for Amberio, which switches nodes between releases and queries their versions.

    `on_previous` is the set of nodes that must start with the previous release. `install` changes it in place, for the
    code that starts the nodes.
    """

    def __init__(self, cluster: Cluster, on_previous: set[str]) -> None:
        self._cluster = cluster
        self._on_previous = on_previous
        self.is_finalize_requested = False

    def install(self, node: str, *, is_previous: bool) -> None:
        (self._on_previous.add if is_previous else self._on_previous.discard)(node)

    async def release(self, node: str) -> str:
        await until(f"{node} reaches a quorum", lambda: is_connected(self._cluster, node), timeout_s=CONNECTED_S)
        return f"a release for version {await self._gauge(node, 'amberio_cluster_version_supported')}"

    async def version(self, node: str) -> int:
        return await self._gauge(node, "amberio_cluster_version")

    async def finalize(self, node: str) -> int:
        self.is_finalize_requested = True
        return int(msgspec.json.decode(await self._ask(node, "POST", "/_admin/v1/cluster/finalize", b"{}"))["version"])

    def refuses_formats(self, output: str) -> bool:
        return re.search(r"has format \d+, ", output) is not None

    async def _gauge(self, node: str, name: str) -> int:
        found = re.search(rf"^{name} (\d+)", (await self._ask(node, "GET", "/_metrics")).decode(), re.MULTILINE)
        if not found:
            raise HarnessError(f"{node} has no metric {name}")
        return int(found[1])

    async def _ask(self, node: str, method: str, target: str, body: bytes = b"") -> bytes:
        response = await Sender(self._cluster, node, ROOT_KEY, timeout_s=RESPONSE_S).send(method, target, {}, body)
        if response.status != 200:
            raise HarnessError(f"{method} {target} at {node}: {response.status} {response.body[:400]!r}")
        return response.body


def _from_git(revision: str) -> bytes:
    checkout = package_directory("tracegen").parent
    command = ["git", "-C", str(checkout), "archive", "--format=zip", "-0", "--end-of-options", revision, "impl"]
    try:
        return subprocess.run(command, capture_output=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError):
        raise HarnessError(
            f"the previous release {revision!r} is not a wheel, a directory with `impl`, or a git revision of "
            f"{checkout}; in a shallow clone, run `git fetch --unshallow`"
        ) from None
