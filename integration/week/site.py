"""The simulated hardware of `make week`: containers as machines, and ext4 file systems on loop devices as disks.

A machine has Python, the wheel of a release, and the scripts in `machine/`. Its files are in a directory of the host,
which it sees as /machine. Nothing in this module knows how Amberio is configured.
"""

import fcntl
import os
import struct
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from integration.support.clients import run
from integration.support.load import repeating
from integration.support.packages import ROOT
from tracegen.backends.docker.engine import RunLabel, connect, remove
from tracegen.backends.docker.images import machine_image
from tracegen.backends.docker.network import make_network
from tracegen.backends.docker.reaper import Reaper

MACHINES_MAX = 8
DISK_BYTES = 512 * 2**20
EXT4_IOC_SHUTDOWN, WITHOUT_FLUSH = 0x8004587D, 2
SCRIPTS = Path(__file__).parent / "machine"


@dataclass
class Machine:
    """A container that stands in for a server, and sees the host's directory `home` as /machine.

    `name` is both the host name and the id of the node that runs on the machine.
    """

    name: str
    address: str
    home: Path
    container: Any

    def install(self, release: Path) -> None:
        """Make the machine's `amberio` command run the release in this directory. Running processes are unaffected."""
        (self.home / "release").unlink(missing_ok=True)
        (self.home / "release").symlink_to(release)

    def write(self, name: str, text: str) -> None:
        """Write a file with mode 0600 in /machine, replacing it atomically because a node may be watching it."""
        new = self.home / f"{name}.new"
        new.touch(0o600)
        new.write_text(text)
        new.rename(self.home / name)

    def mount(self, disk: str) -> str:
        """Mount an empty disk, replacing any disk of that name, and return the data path that a node should use."""
        place, image = self.home / disk, self.home / f"{disk}.img"
        if place.is_mount():
            run("umount", "--lazy", place)
        place.mkdir(exist_ok=True)
        run("mkfs.ext4", "-q", "-m", "0", image, f"{DISK_BYTES // 1024}k")
        run("mount", "-o", "loop", image, place)
        image.unlink()  # its space is freed with the mount
        return f"/machine/{disk}/amberio"

    @contextmanager
    def filling(self, disk: str, name: str) -> Iterator[None]:
        """Keep a disk full during a `with` block, by growing the file `name` into any space that becomes free.

        The file remains after the block.
        """

        def grow() -> None:
            with suppress(OSError):  # ext4 keeps what it could allocate
                os.posix_fallocate(file.fileno(), 0, DISK_BYTES)
            time.sleep(0.2)

        with (self.home / disk / name).open("wb") as file, repeating(grow):
            yield

    def break_disk(self, disk: str) -> None:
        """Shut down a disk's file system, so that all further reads and writes fail with EIO."""
        assert (self.home / disk).is_mount(), f"{disk} is not mounted, so this would shut down the host's file system"
        descriptor = os.open(self.home / disk, os.O_RDONLY)
        try:
            fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", WITHOUT_FLUSH))
        finally:
            os.close(descriptor)

    def destroy(self) -> None:
        """Remove the machine's container and discard its disks. The other files in `home`, such as its log, remain."""
        self.container.remove(force=True)
        for place in filter(Path.is_mount, self.home.iterdir()):
            run("umount", "--lazy", place)


class Site:
    """A simulated data centre: machines on a private Docker network, on which the host has the address `gateway`.

    Use the context manager `site` to create one.
    """

    def __init__(self, home: Path, ending: ExitStack) -> None:
        self.home = home
        self._client, self._label = connect(), RunLabel()
        self._image = machine_image(self._client, lambda _: None)
        ending.callback(Reaper(self._label.run).let_go)
        ending.callback(remove, self._client, self._label.run)
        self._subnet = make_network(self._client, self._label)
        self.gateway = self._subnet.gateway
        self.addresses = [self._subnet.node(number) for number in range(MACHINES_MAX)]
        self.machines: list[Machine] = []
        (home / "releases").mkdir()

    def release(self, wheel: Path, name: str) -> Path:
        """Install a wheel and its dependencies where all machines can read them, and return that directory."""
        target = self.home / "releases" / name
        options = ("--python", sys.executable, "--python-version=3.11", "--constraint", ROOT / "ci/requirements.lock")
        run(ROOT / "ci/uv", "pip", "install", *options, "--target", target, wheel, env=os.environ)
        return target

    def machine(self, name: str, release: Path) -> Machine:
        """Start and return a new machine that has a release installed, but no disks."""
        api, home, address = self._client.api, self.home / name, self.addresses[len(self.machines)]
        home.mkdir()
        releases = self.home / "releases"  # writable, for bytecode
        binds = [f"{home}:/machine:rslave", f"{releases}:{releases}", f"{SCRIPTS}:/usr/local/sbin:ro"]
        created = api.create_container(
            self._image,
            name=self._label.name(name),
            hostname=name,
            labels=self._label.labels,
            entrypoint=["sleep", "infinity"],
            working_dir="/machine",
            host_config=api.create_host_config(binds=binds, network_mode=self._subnet.name, init=True),
            networking_config={
                "EndpointsConfig": {self._subnet.name: api.create_endpoint_config(ipv4_address=address)}
            },
        )
        self.machines.append(machine := Machine(name, address, home, self._client.containers.get(created["Id"])))
        machine.container.start()
        machine.install(release)
        return machine


@contextmanager
def site(home: Path) -> Iterator[Site]:
    """Create the directory `home` and yield an empty `Site` in it, removing its containers and mounts on exit.

    The caller must be root.
    """
    home.mkdir()
    with ExitStack() as ending:
        run("mount", "--bind", "--make-shared", home, home)  # so that machines see disks that are mounted later
        ending.callback(run, "umount", "--lazy", home)
        yield Site(home, ending)
