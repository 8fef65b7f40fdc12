"""One node's container, which runs on its machine: its command, disk and log."""

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tracegen.backends.docker.container import ControlledContainer
from tracegen.backends.docker.disk import volume_options
from tracegen.backends.docker.engine import Mark, understood
from tracegen.backends.docker.machine import DISK, Machine
from tracegen.core.run_paths import RunPaths
from tracegen.mutants.process import with_changes
from tracegen.mutants.start import PROGRAM

if TYPE_CHECKING:
    from docker import DockerClient

IN_IMAGE: Final = (10001, 10001)
USER: Final = IN_IMAGE if os.getuid() == 0 else (os.getuid(), os.getgid())
"""The owner of a node's files: the image's own user if the harness runs as root, otherwise the harness's user."""
SERVER: Final = ("python3", "-m", "impl.server")
CONFIG: Final = "/etc/amberio/config.yaml"
START: Final = Path("/harness/start.py")
CHANGES: Final = Path("/harness/changes.json")
TRACES: Final = "/traces"
UNLIMITED_BYTES: Final = 1 << 40


class NodeContainer(ControlledContainer):
    """A node's container. It is created once, and can be started many times."""

    def __init__(self, client: "DockerClient", mark: Mark, machine: Machine, run_paths: RunPaths) -> None:
        super().__init__(client, machine.node)
        self.machine = machine
        self._mark = mark
        self._run_paths = run_paths
        self.disk_binds: list[str] = []

    def make_disk(self, *, is_limited: bool) -> None:
        """Create its disk: a directory of the run, or a volume of limited size."""
        directory = self._run_paths.disks / self.node
        directory.mkdir(exist_ok=True)
        for owned in (directory, self._run_paths.traces):
            os.chown(owned, *USER)
        self.disk_binds = [f"{directory.resolve()}:{DISK}"]
        if is_limited:
            name = self._mark.name(f"{self.node}-disk")
            with understood():
                self.client.api.create_volume(
                    name, driver="local", driver_opts=volume_options(USER), labels=self._mark.labels
                )
            self.disk_binds = [f"{name}:{DISK}"]

    def make(
        self, image: str, binds: Sequence[str], environment: Mapping[str, str], *, is_changed: bool = False
    ) -> None:
        """Create its container, on a machine that has started. `is_changed`: apply the run's mutants to its source."""
        command: Sequence[str] = SERVER
        if is_changed:
            command = with_changes(SERVER, CHANGES, START)
            binds = [*binds, f"{PROGRAM}:{START}:ro", f"{self._run_paths.changes.resolve()}:{CHANGES}:ro"]
        config, traces = self._run_paths.config(self.node).resolve(), self._run_paths.traces.resolve()
        config.touch(0o600)
        from docker.types import LogConfig

        with understood():
            made = self.client.api.create_container(
                image,
                name=self._mark.name(self.node),
                command=["--config", CONFIG, "--node", self.node],
                entrypoint=list(command),
                environment=dict(environment),
                user="{}:{}".format(*USER),
                labels=self._mark.labels,
                healthcheck={"test": ["NONE"]},  # the harness checks more often
                host_config=self.client.api.create_host_config(
                    binds=[*self.disk_binds, f"{config}:{CONFIG}:ro", f"{traces}:{TRACES}", *binds],
                    network_mode=self.machine.network_mode,
                    cap_drop=["ALL"],
                    security_opt=["no-new-privileges"],
                    log_config=LogConfig(type=LogConfig.types.JSON),
                ),
            )
            self._container = self.client.containers.get(made["Id"])

    def keep_log(self) -> None:
        """Write its output so far to the run directory."""
        if self._container is None:
            return
        with understood():
            self._run_paths.log(self.node).write_bytes(self._container.logs())
