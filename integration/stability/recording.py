"""A recorded site: the files that a commit's nodes left, and the responses that the commit gave from them.

A recording is one archive. It holds the site's directories, `recording.json`, and the bodies of the objects at its S3
origin as `origin/0`, `origin/1` and so on. Files keep their times. To look inside one, run
`tar -xOf single.tar.xz recording.json`.
"""

import lzma
import re
import tarfile
from pathlib import Path
from typing import Any, Final

import msgspec

from integration.stability.origin import SavedObject
from integration.stability.reads import Read, Response

DIRECTORIES: Final = ("disks", "archive", "log", "origin")
_NO_DATA: Final = re.compile(r"disks/[^/]+/(.*/)?(reserve|birth-stamp)")
"""The files that only reserve space on a disk, or would mark it as a copy. A node creates them again."""


class Upload(msgspec.Struct, frozen=True):
    """A multipart upload that has one part, which is `line` repeated `repeats` times."""

    bucket: str
    key: str
    upload_id: str
    etag: str
    line: str
    repeats: int


class Recording(msgspec.Struct, kw_only=True):
    """Everything about a recorded site that is not in its directories.

    Attributes:
        settings: The configuration with which the commit ran, as `Site.settings`.
        keys: The access keys that sign the reads, including those that the commit has created.
        responses: Each read, with the commit's response to it.
        lists_before_backlog: The lists of buckets before their unshipped writes, which a recovered site must show.
        uploads: The unfinished uploads.
        buckets: The buckets to which alice may write.
        unshipped: The bucket and key at the origin of each object that the origin still lacks.
        origin_port: The port of the S3 origin, or None if the site has none.
        origin_objects: The objects at the S3 origin.
        has_checkpoint: Whether the site can be recovered from its default origin.
    """

    settings: dict[str, Any]
    keys: dict[str, tuple[str, str]] = {}
    responses: list[tuple[Read, Response]] = []
    lists_before_backlog: list[tuple[Read, Response]] = []
    uploads: list[Upload] = []
    buckets: list[str] = []
    unshipped: list[tuple[str, str]] = []
    origin_port: int | None = None
    origin_objects: list[SavedObject] = []
    has_checkpoint: bool = False


def pack(recording: Recording, bodies: list[bytes], root: Path, file: Path) -> None:
    """Write a stopped site in `root` to a new archive. `bodies` are those of the recording's `origin_objects`."""
    (root / "recording.json").write_bytes(msgspec.json.format(msgspec.json.encode(recording), indent=1))
    (root / "origin").mkdir()
    for number, body in enumerate(bodies):
        (root / "origin" / str(number)).write_bytes(body)
    with lzma.open(file, "xb", preset=8) as packed, tarfile.open(fileobj=packed, mode="w") as archive:
        for name in ("recording.json", *DIRECTORIES):
            if (root / name).exists():
                archive.add(root / name, name, filter=_anonymous)


def unpack(file: Path, root: Path) -> tuple[Recording, list[tuple[SavedObject, bytes]]]:
    """Extract an archive into `root`, and return its recording and the objects of its S3 origin."""
    with tarfile.open(file) as archive:
        archive.extractall(root, filter="tar")
    recording = msgspec.json.decode((root / "recording.json").read_bytes(), type=Recording)
    objects = enumerate(recording.origin_objects)
    return recording, [(saved, (root / "origin" / str(number)).read_bytes()) for number, saved in objects]


def _anonymous(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    if _NO_DATA.fullmatch(member.name):
        return None
    return member.replace(mtime=int(member.mtime), uid=0, gid=0, uname="", gname="", deep=False)
