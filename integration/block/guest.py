"""A Linux guest in QEMU without hardware virtualisation: Debian's cloud kernel, BusyBox, and a shell on its console."""

import re
import shutil
import subprocess
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from pathlib import Path

from integration.block.nodes import run
from integration.support.packages import need, unpacked, unpacked_with_dependencies

HOST = "10.0.2.2"
"""The address at which the guest reaches the host's 127.0.0.1."""
MODULES = ("virtio_pci", "virtio_blk", "virtio_net", "crc32c_generic", "ext4", "nvme-tcp")
INIT = """#!/bin/busybox sh
for module in /modules/*; do busybox insmod $module; done
busybox mount -t devtmpfs dev /dev
busybox mount -t ext4 /dev/vda /root && exec busybox switch_root /root /init
"""
ADDRESS = "10.0.2.15"
CONSOLE = f"""
busybox ip address add {ADDRESS}/24 dev eth0; busybox ip link set eth0 up; stty -echo
echo "ended 0"
while read -r line; do eval "$line"; echo "ended $?"; done
"""
"""The shell script that a guest must run on its console, for `Guest`."""
ON_THE_VOLUME = f"""#!/bin/busybox sh
busybox mount -t devtmpfs dev /dev; busybox mount -t proc proc /proc; busybox mount -t sysfs sys /sys
busybox --install -s /bin
{CONSOLE}"""


@cache
def _kernel() -> Path:
    """Return the directory into which Debian's cloud kernel package is unpacked.

    The package is not installed, because it must not become the host's kernel.
    """
    (package,) = re.findall(r"Depends: (\S+)", run("apt-cache", "depends", "linux-image-cloud-amd64"))
    return unpacked(package)


def _qemu() -> list[str]:
    """Return the command of Debian's QEMU. It is not installed, because it conflicts with a backport of qemu-utils."""
    files = unpacked_with_dependencies("qemu-system-x86")
    libraries = files / "usr/lib/x86_64-linux-gnu"
    variables = (f"LD_LIBRARY_PATH={libraries}:{files}/lib/x86_64-linux-gnu", f"QEMU_MODULE_DIR={libraries}/qemu")
    firmware = (
        word for root in (files, "") for name in ("qemu", "seabios") for word in ("-L", f"{root}/usr/share/{name}")
    )
    return ["env", *variables, f"{files}/usr/bin/qemu-system-x86_64", *firmware]


def build(directory: Path) -> None:
    """Create the guest's boot files in `directory`: `initramfs`, and an ext4 image named `root`."""
    need("busybox", "sqlite3", "nvme=nvme-cli")
    build_from(directory, _tree(directory / "late", ON_THE_VOLUME, "busybox", "sqlite3", "nvme"), "64M")


def build_from(directory: Path, tree: Path, size: str) -> None:
    """Create the same files as `build` for another root file system, whose program `/init` starts the guest."""
    need("busybox", "mke2fs=e2fsprogs", "dpkg-deb=dpkg")
    early = _tree(directory / "early", INIT, "busybox")
    for number, module in enumerate(dict.fromkeys(file for name in MODULES for file in _with_dependencies(name))):
        shutil.copy(module, early / f"modules/{number:02}.ko")
    run("sh", "-c", f"cd {early} && find . | busybox cpio -o -H newc > ../initramfs")
    run("mke2fs", "-t", "ext4", "-b", 4096, "-d", tree, directory / "root", size)


def _tree(root: Path, init: str, *programs: str) -> Path:
    for name in ("bin", "dev", "proc", "sys", "root", "srv", "modules"):
        (root / name).mkdir(parents=True)
    for program in map(shutil.which, programs):
        shutil.copy(str(program), root / "bin")
        for library in re.findall(r"\s/(\S+) \(", run("ldd", program, codes=(0, 1))):
            (root / library).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(f"/{library}", root / library)
    (root / "init").write_text(init)
    (root / "init").chmod(0o755)
    return root


def _with_dependencies(name: str) -> Iterator[Path]:
    """Yield the files of a kernel module and its dependencies in load order, or nothing if it is built in."""
    for file in _kernel().rglob(f"{name}.ko"):
        for needed in re.findall(rb"depends=([\w,-]*)\0", file.read_bytes())[0].decode().split(","):
            yield from _with_dependencies(needed)
        yield file


class Guest:
    """The console of a running guest."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process

    def type(self, line: str) -> None:
        """Send a line to the guest's shell without waiting for its output."""
        print(line, file=self.process.stdin, flush=True)

    def read_until(self, pattern: str) -> str:
        """Return the console's output up to and including the next line that matches a regular expression.

        Raises:
            AssertionError: The guest stopped before it printed such a line.
        """
        output = ""
        for line in self.process.stdout or ():
            output += line
            if re.search(pattern, line):
                return output
        raise AssertionError(f"the guest has ended:\n{output}")

    def run(self, line: str) -> str:
        """Run a shell command in the guest, assert that it succeeds, and return its output."""
        self.type(line)
        output = self.read_until(r"ended \d+$")
        assert output.endswith("ended 0\n"), f"{line}\n{output}\n{self.run('dmesg | tail -n 20')}"
        return output


@contextmanager
def booted(
    directory: Path, root_uri: str, *, memory_mib: int = 256, ports: Sequence[int] = (), lifetime_s: float = 600
) -> Iterator[Guest]:
    """Boot a guest and yield its console. On exit, kill QEMU, which the guest experiences as a power loss.

    Args:
        directory: The directory that `build` has filled.
        root_uri: The root device in a form that QEMU accepts, such as an NBD URI.
        ports: The ports of the host's 127.0.0.1 that lead to the same ports of `ADDRESS`.
    """
    network = "".join(("user,id=net", *(f",hostfwd=tcp:127.0.0.1:{port}-:{port}" for port in ports)))
    command = (
        f"-accel tcg -cpu max -m {memory_mib} -nodefaults -display none -serial stdio -no-reboot "
        f"-kernel {next(_kernel().glob('boot/vmlinuz*'))} -initrd {directory}/initramfs "
        f"-drive file={root_uri},format=raw,if=virtio -netdev {network} -device virtio-net-pci,netdev=net,romfile="
    )
    options = ("-append", "console=ttyS0 loglevel=1 panic=-1 mitigations=off cryptomgr.notests no_timer_check")
    with subprocess.Popen(
        [*_qemu(), *command.split(), *options], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as qemu:
        watchdog = threading.Timer(lifetime_s, qemu.kill)
        watchdog.start()
        try:
            guest = Guest(qemu)
            guest.read_until("ended 0")
            yield guest
        finally:
            watchdog.cancel()
            qemu.kill()
