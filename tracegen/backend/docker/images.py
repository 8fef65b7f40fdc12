"""The images of a run: the node's (`Dockerfile`), and the harness's, which extends it (`Rig.Dockerfile`).

Both are tagged with a digest of their sources, and built if they are missing. The base is a slim Python image. If it
cannot be pulled, `ci/docker-base` makes one from Debian's packages, and the user is informed.

    python -m tracegen.backend.docker.images [TAG]    # builds the node's image and tags it as TAG
"""

import fcntl
import hashlib
import os
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tracegen.backend.docker.engine import IMAGE, connect, understood
from tracegen.errors import HarnessError

if TYPE_CHECKING:
    from docker import DockerClient

CHECKOUT: Final = Path(__file__).resolve().parents[3]
SLIM: Final = "python:3.11-slim"
FROM_DEBIAN: Final = "amberio-base:bookworm"
BASE_VARIABLE: Final = "AMBERIO_BASE_IMAGE"
NODE: Final = "Dockerfile"
RIG: Final = "tracegen/backend/docker/Rig.Dockerfile"
LOCK: Final = CHECKOUT / "build" / "images.lock"
RIG_ROOTS: Final = ("moto[s3]", "flask", "flask-cors", "msgspec")
BUILD_S: Final = 900
_PLATFORMS: Final = {"amd64": "x86_64", "arm64": "aarch64"}

Notify = Callable[[str], None]


@dataclass(frozen=True)
class Images:
    """The images' names. `digest` is the id of the node's image, which the report states."""

    node: str
    rig: str
    digest: str


def images(client: "DockerClient", notify: Notify) -> Images:
    """The images of this checkout, built if they are missing, in a minute or two. Raises HarnessError."""
    if not (CHECKOUT / NODE).is_file():
        raise HarnessError(f"{CHECKOUT} has no {NODE}: images are built from a checkout; clone the repository")
    LOCK.parent.mkdir(exist_ok=True)
    with LOCK.open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # one process builds, and concurrent ones wait
        base = _base(client, notify)
        node = _built(client, NODE, "node", {"BASE_IMAGE": base}, ("impl",), notify)
        rig = _built(client, RIG, "rig", {"BASE_IMAGE": base, "NODE_IMAGE": node}, RIG_ROOTS, notify)
    with understood():
        return Images(node, rig, str(client.images.get(node).id))


def _built(
    client: "DockerClient", dockerfile: str, what: str, arguments: dict[str, str], roots: Sequence[str], notify: Notify
) -> str:
    """Build the image unless it exists. Returns its name."""
    name = f"amberio-{what}:{_digest(client, dockerfile, arguments.values(), roots)}"
    if _is_there(client, name):
        return name
    notify(f"fetching the wheels of the image {what}")
    target = _target(client, arguments["BASE_IMAGE"])
    _must([sys.executable, "-m", "ci.image.wheels", f"build/wheels/{what}", target.python, target.platform, *roots])
    notify(f"building the image {what}")
    with understood():
        # Debian's packages need the network if the base lacks them; nothing else does
        network = "none" if what == "node" or _is_from_debian(client) else None
        lines = client.api.build(
            path=str(CHECKOUT), dockerfile=dockerfile, tag=name, buildargs=arguments, network_mode=network,
            labels={IMAGE: what}, rm=True, forcerm=True, decode=True, timeout=BUILD_S,
        )  # fmt: skip
        for line in lines:
            if "error" in line:
                raise HarnessError(f"the image {what} cannot be built: {str(line['error']).strip()}")
    return name


def _digest(client: "DockerClient", dockerfile: str, bases: Iterable[str], roots: Sequence[str]) -> str:
    """A digest of everything that goes into an image; base images count by their ids."""
    digest = hashlib.sha256()
    with understood():
        for base in bases:
            digest.update(str(client.images.get(base).id).encode())
    for file in (CHECKOUT / dockerfile, CHECKOUT / "ci" / "requirements.lock", *_sources(roots)):
        digest.update(str(file.relative_to(CHECKOUT)).encode() + b"\0" + file.read_bytes())
    return digest.hexdigest()[:12]


def _sources(roots: Sequence[str]) -> Iterator[Path]:
    for root in roots:
        folder = CHECKOUT / root
        if folder.is_dir():
            files = (file for file in sorted(folder.rglob("*")) if file.is_file())
            yield from (file for file in files if not {"tests", "__pycache__"} & set(file.parts))


# -- base images


def _base(client: "DockerClient", notify: Notify) -> str:
    """The name of a base image that exists; pulls or builds one if necessary."""
    wanted = os.environ.get(BASE_VARIABLE)
    for name in (wanted,) if wanted else (SLIM, FROM_DEBIAN):
        if _is_there(client, name):
            return name
    name = wanted or SLIM
    notify(f"pulling {name}")
    try:
        with understood():
            client.images.pull(name)
            return name
    except HarnessError as error:
        if wanted:
            raise HarnessError(f"{BASE_VARIABLE} is {wanted}, which cannot be pulled: {error}") from None
        print(f"tracegen: {SLIM} cannot be pulled; the base is made from Debian's packages instead", file=sys.stderr)
    notify(f"making {FROM_DEBIAN} from Debian's packages, about a minute")
    _must([str(CHECKOUT / "ci" / "docker-base"), FROM_DEBIAN])
    return FROM_DEBIAN


def _is_from_debian(client: "DockerClient") -> bool:
    return not os.environ.get(BASE_VARIABLE) and not _is_there(client, SLIM)


@dataclass(frozen=True)
class _Target:
    python: str
    platform: str


def _target(client: "DockerClient", image: str) -> _Target:
    """The image's Python version and platform."""
    ask = ["python3", "-c", "import sys; print('%d.%d' % sys.version_info[:2])"]
    with understood():
        version = client.containers.run(image, ask[1:], entrypoint=ask[0], remove=True, network_mode="none")
        machine = str(client.images.get(image).attrs["Architecture"])
    return _Target(version.decode().strip(), _PLATFORMS.get(machine, machine))


def _is_there(client: "DockerClient", name: str) -> bool:
    from docker.errors import ImageNotFound

    with understood():
        try:
            client.images.get(name)
        except ImageNotFound:
            return False
        return True


def _must(command: Sequence[str]) -> None:
    """Run one of our commands. If it fails, its last line of output is the error."""
    ended = subprocess.run(command, cwd=CHECKOUT, capture_output=True, text=True, check=False, timeout=BUILD_S)
    if ended.returncode:
        output = (ended.stdout.strip() or ended.stderr.strip()).splitlines()
        raise HarnessError(output[-1] if output else f"{command[0]} ended with exit code {ended.returncode}")


def main() -> int:
    """Build the node's image and tag it."""
    tag = sys.argv[1] if len(sys.argv) > 1 else "amberio"
    try:
        client = connect()
        found = images(client, lambda text: print(text, file=sys.stderr))
        with understood():
            client.images.get(found.node).tag(tag)
    except HarnessError as error:
        print(f"images: {error}", file=sys.stderr)
        return 2
    print(f"{tag}: {found.digest}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
