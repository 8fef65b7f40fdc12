"""Builds Amberio's Docker images: the release image for users, and the images that the harness runs.

A server image puts Amberio's code (`Node.Dockerfile`) on top of its dependencies (`Libraries.Dockerfile`). The release
image includes the server's extras and the checker. The node image for runs is smaller, and the rig image adds the
harness's tools to it (`Rig.Dockerfile`).

    python -m tracegen.amberio.cluster.images.build [NAME]    # builds the image for users, as NAME and NAME:VERSION
"""

import fcntl
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from importlib import metadata
from pathlib import Path
from typing import TYPE_CHECKING, Final

from packaging.requirements import Requirement

from checker.history.catalog import ENTRY_POINTS as MODEL_ENTRY_POINTS
from checker.support.progress import Notify, Progress
from checker.support.resources import package_directory
from tracegen.amberio.cluster.images import requirements
from tracegen.backends.docker.engine import connect, engine_errors
from tracegen.backends.docker.images import ImageRecipe, base_image, built_image, files_below
from tracegen.core.errors import HarnessError

if TYPE_CHECKING:
    from docker import DockerClient

FILES: Final = package_directory("tracegen.amberio.cluster.images")
_SCRIPT: Final = "#!/usr/bin/env python3\nfrom {module} import {function}\nraise SystemExit({function}())\n"


@dataclass(frozen=True)
class Images:
    """The names of a run's Docker images: `node` has the server, and `rig` adds the harness's tools to it.

    `digest` is the id of the node image, which the report states.
    """

    node: str
    rig: str
    digest: str


def images(client: "DockerClient", notify: Notify) -> Images:
    """Return the node image and the rig image for the installed Amberio, and build them if they are missing.

    `notify` receives progress messages.

    Raises:
        HarnessError: Docker is unusable, or a build failed.
    """
    with _building(notify):
        node = node_image(client, notify)
        files = {"Dockerfile": FILES / "Rig.Dockerfile"}
        recipe = ImageRecipe("rig", node, files, requirements.of_rig(), requirements.of_node(), uses_apt=True)
        rig = built_image(client, recipe, notify)
    with engine_errors():
        return Images(node, rig, str(client.images.get(node).id))


def node_image(client: "DockerClient", notify: Notify) -> str:
    """Return the name of the image for Amberio's nodes in a run, and build it if it is missing.

    Raises:
        HarnessError: Docker is unusable, or the build failed.
    """
    return _server_image(client, notify, "node", requirements.of_node(), ("impl",))


def release_image(client: "DockerClient", notify: Notify) -> str:
    """Return the name of the image for users, with the server and the checker, and build it if it is missing.

    Raises:
        HarnessError: Docker is unusable, or the build failed.
    """
    with _building(notify):
        return _server_image(client, notify, "release", requirements.of_release(), ("impl", "checker", "amberio_spec"))


@contextmanager
def _building(notify: Notify) -> Iterator[None]:
    with (FILES / "Node.Dockerfile").open() as lock:
        notify("waiting for another process that builds the images")
        fcntl.flock(lock, fcntl.LOCK_EX)
        notify("looking for the images")
        yield


def _server_image(
    client: "DockerClient", notify: Notify, name: str, libraries: Sequence[Requirement], own: Sequence[str]
) -> str:
    """Return the name of an image with the libraries, the Amberio packages in `own`, and their commands.

    The image is built if it is missing.
    """
    below = ImageRecipe(
        f"{name}-libraries", base_image(client, notify), {"Dockerfile": FILES / "Libraries.Dockerfile"}, libraries
    )
    installed = metadata.distribution("amberio")
    described = f"Metadata-Version: 2.1\nName: amberio\nVersion: {installed.version}\n"
    info = f"root/opt/amberio/amberio-{installed.version}.dist-info"
    files: dict[str, Path | bytes] = {"Dockerfile": FILES / "Node.Dockerfile", f"{info}/METADATA": described.encode()}
    if "checker" in own:  # it finds the models of checker/systems by their entry points
        models = (f"{each.name} = {each.value}\n" for each in installed.entry_points.select(group=MODEL_ENTRY_POINTS))
        files[f"{info}/entry_points.txt"] = "".join((f"[{MODEL_ENTRY_POINTS}]\n", *models)).encode()
    for package in own:
        files |= files_below(package_directory(package), f"root/opt/amberio/{package}")
    for command in installed.entry_points.select(group="console_scripts"):
        if command.module.partition(".")[0] in own:
            script = _SCRIPT.format(module=command.module, function=command.attr)
            files[f"root/usr/local/bin/{command.name}"] = script.encode()
    labels = {"org.opencontainers.image.version": installed.version}
    return built_image(client, ImageRecipe(name, built_image(client, below, notify), files, labels=labels), notify)


def main() -> int:
    """Build the release image, tag it with the version and as "latest", and return the exit code (2 on failure)."""
    name, version = sys.argv[1] if len(sys.argv) > 1 else "amberio", metadata.version("amberio")
    try:
        client = connect()
        with Progress() as progress, engine_errors():
            image = client.images.get(release_image(client, progress.notify))
            for tag in (version, "latest"):
                image.tag(name, tag)
    except HarnessError as error:
        print(f"images: {error}", file=sys.stderr)
        return 2
    print(f"{name}:{version}: {image.id}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
