"""The checks of disks and of the open-file limit for `amberio doctor`. They block, so run them in a thread."""

import os
import re
import resource
import shutil
import statistics
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from impl.api.admin.examination import Finding
from impl.api.admin.findings import Check
from impl.api.http.listener import FILES_BESIDE
from impl.storage.reserve import PLENTY_BYTES

DISKS: Final = Check("disks")
FSYNC: Final = Check("fsync")
FILES: Final = Check("files")
SYNCS: Final = 20
SYNCS_S: Final = 2.0
"""The time after which the measurement of fsync stops, even if fewer than SYNCS calls have been made."""
SYNC_S_MAX: Final = 0.05
"""The median fsync time above which a disk is reported as slow. It equals a few rotations of a hard disk."""
SYNC_S_MIN: Final = 10e-6
"""The median fsync time below which flushes are presumably ignored. Even a round trip to NVMe takes longer."""
FREE_SHARE_MIN: Final = 0.1
_IN_MEMORY: Final = ("tmpfs", "ramfs", "devtmpfs")
_OVERLAYS: Final = ("overlay", "aufs", "fuse.fuse-overlayfs")
_NOT_LOCAL: Final = ("nfs", "cifs", "smb", "9p", "ceph", "lustre", "gpfs", "virtiofs", "fuse")
_WITHOUT_FLUSHES: Final = ("nobarrier", "barrier=0", "volatile", "fsync=volatile", "fsync_mode=nobarrier")
_LOCAL_DISK: Final = "use a directory on a local disk with ext4 or XFS"


class Mount(NamedTuple):
    """The mount point, type and options of a mounted file system."""

    point: Path
    kind: str
    options: Sequence[str]


def check_directory(directory: Path, *, may_be_remote: bool = False) -> Iterator[Finding]:
    """Yield findings on the permissions, free space, fsync time and file system of a data directory.

    If the directory does not exist yet, its nearest existing ancestor is checked. A network file system causes a
    warning unless `may_be_remote` is true.
    """
    try:
        existing = _nearest_existing(directory)
        yield from _check_access(directory, existing)
        space = list(_check_space(directory, existing))
        yield from (each for each in space if each.severity != "ok")
        durations_s = _time_syncs(existing)
    except OSError as error:
        remedy = "free some space, or give the node's user a writable directory (chown; ReadWritePaths= in systemd)"
        yield DISKS("error", f"{directory}: a file cannot be written and synced: {error.strerror}", remedy)
        return
    yield from (each for each in space if each.severity == "ok")  # only of a directory that can be used
    yield check_latency(directory, statistics.median(durations_s))
    try:
        mount = mount_of(existing.resolve(), Path("/proc/self/mountinfo").read_text(errors="surrogateescape"))
    except (OSError, LookupError):
        yield FSYNC("unchecked", f"{directory}: its file system is not in /proc/self/mountinfo", _LOCAL_DISK)
    else:
        yield from check_mount(directory, mount, may_be_remote=may_be_remote)


def check_latency(directory: Path, median_s: float) -> Finding:
    """Return a finding on a median fsync time: a warning if it is too slow or implausibly fast, and otherwise ok."""
    text = f"{directory}: fsync takes {1000 * median_s:.3g} ms"
    if median_s > SYNC_S_MAX:
        remedy = "use a faster disk, or take other load off it (iostat -x)"
        return FSYNC("warning", f"{text}, and every write waits for one", remedy)
    if median_s < SYNC_S_MIN:
        remedy = "turn off what ignores flushes, such as cache=unsafe of a virtual disk or sync=disabled of ZFS"
        return FSYNC("warning", f"{text}, too little to reach a disk; a power cut may lose writes", remedy)
    return FSYNC("ok", text)


def mount_of(path: Path, mountinfo: str) -> Mount:
    """Return the mount that contains a path.

    Args:
        path: An absolute path without symbolic links.
        mountinfo: The mount table, in the format of proc_pid_mountinfo(5).

    Raises:
        LookupError: No mount contains the path.
    """
    found = []
    for line in mountinfo.splitlines():
        of_mount, of_file_system = (half.split(" ") for half in line.split(" - ", 1))
        point = Path(re.sub(r"\\([0-7]{3})", lambda octal: chr(int(octal[1], 8)), of_mount[4]))
        if path.is_relative_to(point):
            found.append(Mount(point, of_file_system[0], f"{of_mount[5]},{of_file_system[-1]}".split(",")))
    return sorted(found, key=lambda mount: len(mount.point.parts))[-1]  # stable: the last mount hides earlier ones


def check_mount(directory: Path, mount: Mount, *, may_be_remote: bool = False) -> Iterator[Finding]:
    """Yield a finding for each reason why fsync on a file system may not make data durable.

    A network file system counts as a reason unless `may_be_remote` is true.
    """
    text = f"{directory} is on {mount.kind}"
    if mount.kind in _IN_MEMORY:
        yield FSYNC("error", f"{text}, so a reboot loses its data", _LOCAL_DISK)
    elif mount.kind in _OVERLAYS:
        yield FSYNC("warning", f"{text}, so its data is removed with the container", "mount a volume there")
    elif mount.kind.startswith(_NOT_LOCAL) and not may_be_remote:
        yield FSYNC("warning", f"{text}, whose locks and fsync SQLite cannot rely on", _LOCAL_DISK)
    for option in sorted(set(mount.options).intersection(_WITHOUT_FLUSHES)):
        text = f"{directory} is mounted with {option}, so a power cut may lose acknowledged writes"
        yield FSYNC("error", text, f"mount {mount.point} without that option")


def check_devices(disks: Sequence[Path]) -> Iterator[Finding]:
    """Yield a warning for each device that holds several disks of a node, because those disks fail together."""
    by_device = defaultdict[str, list[str]](list)
    for disk in disks:
        by_device[_device_of(_nearest_existing(disk))].append(str(disk))
    for device, sharing in by_device.items():
        if len(sharing) > 1:
            text = f"{' and '.join(sharing)} are on one device ({device}), so they fail and fill up together"
            yield DISKS("warning", text, "give each disk a device of its own; is one not mounted?")


def check_file_limit(connections_max: int) -> Finding:
    """Return a finding on whether the limit on open files allows the given number of connections.

    The hard limit is checked, because a node raises its own soft limit.
    """
    hard, wanted = resource.getrlimit(resource.RLIMIT_NOFILE)[1], connections_max + FILES_BESIDE
    if hard == resource.RLIM_INFINITY or hard >= wanted:
        return FILES("ok", f"the limit on open files allows {connections_max} connections")
    return FILES(
        "warning",
        f"{hard} files may be open, but limits.connections_max of {connections_max} needs {wanted}",
        f"raise the limit (LimitNOFILE={wanted} in systemd, --ulimit nofile={wanted} in Docker), or lower the setting",
    )


def _nearest_existing(directory: Path) -> Path:
    return next(each for each in (directory, *directory.absolute().parents) if os.path.lexists(each))


def _check_access(directory: Path, existing: Path) -> Iterator[Finding]:
    status = existing.stat()
    if status.st_uid == os.geteuid():
        return  # the node closes its own directories to others
    if os.geteuid() == 0:
        text = f"{existing} belongs to user {status.st_uid}, but root may do what that user may not"
        yield DISKS("unchecked", text, "run the node, and this command, as that user")
    elif existing == directory and status.st_mode & 0o007:
        text = f"{directory} is open to all users (mode {status.st_mode & 0o777:04o})"
        yield DISKS("warning", text, "chown it to the node's user, and chmod 700 it")


def _check_space(directory: Path, existing: Path) -> Iterator[Finding]:
    total, _, free = shutil.disk_usage(existing)
    text = f"{directory}: {free / 2**30:.1f} of {total / 2**30:.1f} GiB are free"
    text += "" if existing == directory else f" in {existing}, where it is yet to be made"
    if free >= max(PLENTY_BYTES, FREE_SHARE_MIN * total):
        yield DISKS("ok", text)
    else:
        yield DISKS("error" if free < PLENTY_BYTES else "warning", text, "enlarge the file system, or delete objects")


def _time_syncs(directory: Path) -> list[float]:
    """Repeatedly append a page to a file and sync it, as a commit does, and return the seconds of each fsync.

    The file has no name, so it cannot be left behind.
    """
    durations_s: list[float] = []
    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
        while len(durations_s) < SYNCS and sum(durations_s) < SYNCS_S:
            file.write(os.urandom(4096))
            began_s = time.perf_counter()
            os.fsync(file)
            durations_s.append(time.perf_counter() - began_s)
    return durations_s


def _device_of(path: Path) -> str:
    """Return the name of the whole block device that holds a path, or "major:minor" if there is no such device."""
    number = path.stat().st_dev
    device = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve()
    return (device.parent if (device / "partition").exists() else device).name
