"""Builds Docker images from recipes, such as the image for the machines of nodes (`Machine.Dockerfile`).

Each image is tagged with a digest of its sources, and built if it is missing. The base is a slim Python image. If that
cannot be pulled, `debian-base.sh` builds a base from Debian's packages, and the user is informed.
"""

import hashlib
import io
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from textwrap import shorten
from typing import TYPE_CHECKING, Final

from packaging.requirements import Requirement
from uv import find_uv_bin

from checker.support.progress import Notify
from checker.support.resources import package_directory
from checker.support.terminal import echo
from tracegen.backends.docker.engine import engine_errors
from tracegen.backends.docker.packages import installed_versions
from tracegen.core.errors import HarnessError

if TYPE_CHECKING:
    from docker import DockerClient

FILES: Final = package_directory("tracegen.backends.docker")
SLIM: Final = "python:3.11-slim"
FROM_DEBIAN: Final = "amberio-base:bookworm"
BASE_VARIABLE: Final = "AMBERIO_BASE_IMAGE"
BUILD_S: Final = 900
_PLATFORMS: Final = {"amd64": "x86_64", "arm64": "aarch64"}
_MANYLINUX: Final = "manylinux_2_36"
"""The newest platform tag of wheels that Debian 12 can use."""
_FROM_PIP: Final = {"UV_DEFAULT_INDEX": "PIP_INDEX_URL", "UV_FIND_LINKS": "PIP_FIND_LINKS", "SSL_CERT_FILE": "PIP_CERT"}


@dataclass(frozen=True)
class ImageRecipe:
    """The inputs of an image build.

    `files` maps each name in the build context to a path or to content. `packages` are the Python packages to install,
    and `base_packages` are those that the image `base` already has.
    """

    name: str
    base: str
    files: Mapping[str, Path | bytes]
    packages: Sequence[Requirement] = ()
    base_packages: Sequence[Requirement] = ()
    labels: dict[str, str] = field(default_factory=dict)
    uses_apt: bool = False

    @property
    def pins(self) -> str:
        versions = installed_versions(self.packages)
        return "".join(f"{name}=={version}\n" for name, version in versions.items())


def machine_image(client: "DockerClient", notify: Notify) -> str:
    """Return the name of the image that filters packets for a plug-in's nodes, and build it if it is missing.

    Raises:
        HarnessError: Docker is unusable, or the build failed.
    """
    files = {"Dockerfile": FILES / "Machine.Dockerfile"}
    return built_image(client, ImageRecipe("machine", base_image(client, notify), files, uses_apt=True), notify)


def built_image(client: "DockerClient", recipe: ImageRecipe, notify: Notify) -> str:
    """Build the image of a recipe unless it already exists, and return its name."""
    tag = f"amberio-{recipe.name}:{_digest(client, recipe)}"
    if _is_there(client, tag):
        return tag

    def step(text: str) -> None:
        notify(f"building the image {recipe.name}: {text}")

    with tempfile.TemporaryDirectory(prefix="amberio-image-") as scratch, tempfile.TemporaryFile() as context:
        files = dict(recipe.files)
        if recipe.packages:
            step("installing its packages")
            files |= files_below(_install(recipe, _target(client, recipe.base), Path(scratch)), "packages")
        step("sending its files to the engine")
        with tarfile.open(fileobj=context, mode="w", format=tarfile.GNU_FORMAT) as archive:
            for name, file in files.items():
                _add(archive, name, file)
        context.seek(0)
        # Debian's packages need the network if the base lacks them; nothing else does
        network = None if recipe.uses_apt and not _is_from_debian(client) else "none"
        with engine_errors():
            for line in client.api.build(
                fileobj=context, custom_context=True, tag=tag, buildargs={"BASE_IMAGE": recipe.base},
                labels=recipe.labels, network_mode=network, rm=True, forcerm=True, decode=True, timeout=BUILD_S,
            ):  # fmt: skip
                if "error" in line:
                    raise HarnessError(f"the image {recipe.name} cannot be built: {str(line['error']).strip()}")
                if line.get("stream", "").startswith("Step "):
                    step(shorten(line["stream"].replace(" :", ",", 1), 60, placeholder=" ..."))
    return tag


def _install(recipe: ImageRecipe, target: "_Target", scratch: Path) -> Path:
    """Install the recipe's Python packages into a new directory below `scratch`, and return the directory."""
    wanted, resolved, packages = scratch / "wanted.in", scratch / "resolved.txt", scratch / "packages"
    wanted.write_text("".join(f"{each}\n" for each in recipe.packages))
    resolved.write_text(recipe.pins)  # uv keeps the versions in its output file, if the image's Python can have them
    omitted = [f"--no-emit-package={name}" for name in installed_versions(recipe.base_packages)]
    options = [
        *("--quiet", "--only-binary=:all:", f"--python={sys.executable}", f"--python-version={target.python}"),
        f"--python-platform={target.platform}-{_MANYLINUX}",
    ]
    environment = {name: os.environ[pip] for name, pip in _FROM_PIP.items() if os.getenv(pip)} | dict(os.environ)
    for arguments in (
        ["compile", str(wanted), f"--output-file={resolved}", *omitted],
        ["install", "--no-deps", f"--requirement={resolved}", f"--target={packages}"],
    ):
        command = [find_uv_bin(), "pip", *arguments, *options]
        ended = subprocess.run(command, cwd=scratch, env=environment, capture_output=True, text=True, timeout=BUILD_S)
        if ended.returncode:
            raise HarnessError(
                f"uv cannot install the packages of the image {recipe.name}: {shorten(ended.stderr, 400)}"
            )
    shutil.rmtree(packages / "bin", ignore_errors=True)  # its scripts name the Python of this machine
    return packages


def _digest(client: "DockerClient", recipe: ImageRecipe) -> str:
    """Return a short hash of an image's inputs: the id of its base, its package versions and its files."""
    with engine_errors():
        digest = hashlib.sha256(f"{client.images.get(recipe.base).id}\0{recipe.pins}".encode())
    for name, file in recipe.files.items():
        digest.update(name.encode() + b"\0" + _content(file))
    return digest.hexdigest()[:12]


def files_below(folder: Path, prefix: str) -> dict[str, Path]:
    """Return a folder's files, except tests and bytecode, keyed by "PREFIX/RELATIVE_PATH"."""
    names = (file.relative_to(folder) for file in sorted(folder.rglob("*")) if file.is_file())
    return {f"{prefix}/{name}": folder / name for name in names if not {"tests", "__pycache__"} & set(name.parts)}


def _content(file: Path | bytes) -> bytes:
    return file if isinstance(file, bytes) else file.read_bytes()


def _add(archive: tarfile.TarFile, name: str, file: Path | bytes) -> None:
    """Add a file to a tar archive so that any user can read it, or run it if it is a program, whatever the umask."""
    content, member = _content(file), tarfile.TarInfo(name)
    member.size = len(content)
    member.mode = 0o755 if content.startswith((b"#!", b"\x7fELF")) else 0o644
    archive.addfile(member, io.BytesIO(content))


# -- base images


def base_image(client: "DockerClient", notify: Notify) -> str:
    """Return the name of the base image, after pulling or building it if necessary."""
    wanted = os.environ.get(BASE_VARIABLE)
    for name in (wanted,) if wanted else (SLIM, FROM_DEBIAN):
        if _is_there(client, name):
            return name
    name = wanted or SLIM
    notify(f"pulling {name}")
    try:
        with engine_errors():
            client.images.pull(name)
            return name
    except HarnessError as error:
        if wanted:
            raise HarnessError(f"{BASE_VARIABLE} is {wanted}, which cannot be pulled: {error}") from None
        echo(f"tracegen: {SLIM} cannot be pulled; the base is made from Debian's packages instead", err=True)
    command = ["timeout", "--foreground", str(BUILD_S), "bash", str(FILES / "debian-base.sh"), FROM_DEBIAN]
    line = ""
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as script:
        for line in script.stdout or ():
            notify(f"building the base image: {line.strip()}")
    if script.returncode:
        raise HarnessError(f"{line.strip()} (exit code {script.returncode})")
    return FROM_DEBIAN


def _is_from_debian(client: "DockerClient") -> bool:
    return not os.environ.get(BASE_VARIABLE) and not _is_there(client, SLIM)


@dataclass(frozen=True)
class _Target:
    python: str
    platform: str


def _target(client: "DockerClient", image: str) -> _Target:
    """Return the Python version and the processor architecture of an image."""
    ask = ["python3", "-c", "import sys; print('%d.%d' % sys.version_info[:2])"]
    with engine_errors():
        version = client.containers.run(image, ask[1:], entrypoint=ask[0], remove=True, network_mode="none")
        machine = str(client.images.get(image).attrs["Architecture"])
    return _Target(version.decode().strip(), _PLATFORMS.get(machine, machine))


def _is_there(client: "DockerClient", name: str) -> bool:
    from docker.errors import ImageNotFound

    with engine_errors():
        try:
            client.images.get(name)
        except ImageNotFound:
            return False
        return True
