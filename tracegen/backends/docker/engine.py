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
"""The label of our images, which Libraries.Dockerfile sets."""
RESPONSE_S: Final = 120
"""An engine under load can be slow; one that takes longer than this hangs."""
INSTEAD: Final = "or use --backend process"


@dataclass(frozen=True)
class RunLabel:
    """The labels and name prefix of everything that one run creates. `harness` identifies this process."""

    run: str = field(default_factory=lambda: secrets.token_hex(4))
    harness: str = field(default_factory=lambda: _process_identity(os.getpid()))

    @property
    def labels(self) -> dict[str, str]:
        return {RUN: self.run, HARNESS: self.harness}

    def name(self, what: str) -> str:
        return f"amberio-{self.run}-{what}"


def connect() -> "DockerClient":
    """Connect to the engine that the environment names. Raises HarnessError if it cannot be used."""
    import docker  # late: slow to import

    with engine_errors():
        client = docker.from_env(timeout=RESPONSE_S)
        client.ping()
        return client


@contextmanager
def engine_errors() -> Iterator[None]:
    """Turns errors of the Docker SDK into a HarnessError of one line."""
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
    """What runs have left at the engine, by name."""

    containers: tuple[str, ...]
    networks: tuple[str, ...]
    volumes: tuple[str, ...]

    @property
    def count(self) -> int:
        return len(self.containers) + len(self.networks) + len(self.volumes)


def left_by(client: "DockerClient", run: str | None = None, harness: str | None = None) -> Left:
    """What is left of this run, of this harness's runs, or of all runs."""
    label = RUN if run is None else f"{RUN}={run}"
    wanted = {"label": label if harness is None else f"{HARNESS}={harness}"}
    with engine_errors():
        return Left(
            tuple(str(one["Names"][0]).lstrip("/") for one in client.api.containers(all=True, filters=wanted)),
            tuple(str(one["Name"]) for one in client.api.networks(filters=wanted)),
            tuple(str(one["Name"]) for one in client.api.volumes(filters=wanted)["Volumes"] or ()),
        )


def remove(client: "DockerClient", run: str) -> None:
    """Remove everything that a run created. Ignores what is already gone, and raises the first refusal at the end."""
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
    """The runs that have something at the engine, and whether the harness of each is alive."""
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
    """Identifies a process by its pid and start time, so that a reused pid is not mistaken for it."""
    try:
        started = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[19]
    except (OSError, IndexError):
        return ""
    return f"{pid}:{started}"


def _is_alive(sign: str) -> bool:
    pid = sign.partition(":")[0]
    return pid.isdigit() and _process_identity(int(pid)) == sign
