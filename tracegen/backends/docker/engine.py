"""The connection to the Docker engine, and the labels by which everything that a run creates is found and removed.

If the engine cannot be used, the user gets a one-line error that says what to do.
"""

import os
import secrets
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tracegen.core.errors import HarnessError

if TYPE_CHECKING:
    from docker import DockerClient

RUN: Final = "org.amberio.run"
HARNESS: Final = "org.amberio.harness"
IMAGE: Final = "org.amberio.image"
"""The Docker label that identifies the images that the harness builds. Their Dockerfiles set it."""
RESPONSE_S: Final = 120
"""The timeout of a request to the Docker engine. It is long because an engine under load can be slow."""
INSTEAD: Final = "or use --backend process"


@dataclass(frozen=True)
class RunLabel:
    """The Docker labels and the name prefix of the containers, networks and volumes that one run creates.

    `run` is a random id. `harness` identifies the harness's process, as "PID:START_TIME".
    """

    run: str = field(default_factory=lambda: secrets.token_hex(4))
    harness: str = field(default_factory=lambda: _process_identity(os.getpid()))

    @property
    def labels(self) -> dict[str, str]:
        return {RUN: self.run, HARNESS: self.harness}

    def name(self, what: str) -> str:
        return f"amberio-{self.run}-{what}"


def connect() -> "DockerClient":
    """Return a client for the Docker engine that environment variables such as `DOCKER_HOST` select.

    Raises:
        HarnessError: The engine does not answer, or denies access.
    """
    import docker  # late: slow to import

    with engine_errors():
        client = docker.from_env(timeout=RESPONSE_S)
        client.ping()
        return client


@contextmanager
def engine_errors() -> Iterator[None]:
    """Convert errors of the Docker SDK within the `with` block into a `HarnessError` with a one-line message."""
    import docker.errors
    import requests

    try:
        yield
    except (docker.errors.DockerException, requests.RequestException) as error:
        message = " ".join(str(getattr(error, "explanation", None) or error).split())
        if "Permission denied" in message or "PermissionError" in message:
            raise HarnessError(
                f"the Docker engine admits only root and the docker group: usermod -aG docker USER, {INSTEAD}"
            ) from error
        if not isinstance(error, docker.errors.APIError):
            raise HarnessError(
                f"no Docker engine answers ({message[:160]}): start it, as root: dockerd, {INSTEAD}"
            ) from error
        raise HarnessError(f"the Docker engine refuses: {message[:400]}") from error


# -- find and remove


@dataclass(frozen=True)
class Left:
    """The names of the Docker containers, networks and volumes that runs have created and not removed."""

    containers: tuple[str, ...]
    networks: tuple[str, ...]
    volumes: tuple[str, ...]

    @property
    def count(self) -> int:
        return len(self.containers) + len(self.networks) + len(self.volumes)


def left_by(client: "DockerClient", run: str | None = None, harness: str | None = None) -> Left:
    """Return the names of the existing Docker containers, networks and volumes that runs have created.

    `run` restricts the result to one run, and `harness` to the runs of one harness process (see `RunLabel`). If both
    are given, `run` is ignored.
    """
    label = RUN if run is None else f"{RUN}={run}"
    wanted = {"label": label if harness is None else f"{HARNESS}={harness}"}
    with engine_errors():
        return Left(
            tuple(str(one["Names"][0]).lstrip("/") for one in client.api.containers(all=True, filters=wanted)),
            tuple(str(one["Name"]) for one in client.api.networks(filters=wanted)),
            tuple(str(one["Name"]) for one in client.api.volumes(filters=wanted)["Volumes"] or ()),
        )


def remove(client: "DockerClient", run: str) -> None:
    """Remove the Docker containers, networks and volumes of a run, ignoring any that are already gone.

    Raises:
        HarnessError: Docker is unreachable, or refused a removal. The first refusal is raised only after all other
            removals have been tried.
    """
    from docker.errors import APIError, NotFound

    found = left_by(client, run)
    removals: list[Callable[[], object]] = [
        *(partial(client.api.remove_container, each, force=True, v=True) for each in found.containers),
        *(partial(client.api.remove_network, each) for each in found.networks),
        *(partial(client.api.remove_volume, each, force=True) for each in found.volumes),
    ]
    refusals: list[APIError] = []
    with engine_errors():
        for removal in removals:
            try:
                removal()
            except NotFound:
                pass
            except APIError as refusal:
                refusals.append(refusal)
        if refusals:
            raise refusals[0]


def runs_there(client: "DockerClient") -> dict[str, bool]:
    """Return a mapping from the id of each run that has Docker resources to whether its harness is still alive."""
    wanted = {"label": RUN}
    with engine_errors():
        found = [
            *client.api.containers(all=True, filters=wanted),
            *client.api.networks(filters=wanted),
            *(client.api.volumes(filters=wanted)["Volumes"] or ()),
        ]
    labels = [one["Labels"] for one in found]
    return {one[RUN]: _is_alive(one.get(HARNESS, "")) for one in labels}


def _process_identity(pid: int) -> str:
    """Return "PID:START_TIME", which identifies a process even if its pid is reused, or "" if it does not exist."""
    try:
        started = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[19]
    except (OSError, IndexError):
        return ""
    return f"{pid}:{started}"


def _is_alive(sign: str) -> bool:
    pid = sign.partition(":")[0]
    return pid.isdigit() and _process_identity(int(pid)) == sign
