"""Moves the content of volumes to and from image files and buckets, as deltas (operations.py)."""

import hashlib
import shutil
import struct
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from enum import StrEnum
from itertools import groupby
from pathlib import Path
from typing import Any, BinaryIO, Final

import botocore.session
import msgspec

from impl.base.units import size
from impl.cli.http import CommandError
from impl.cli.session import Session
from impl.components.volumes.log.journal import BLOCK_BYTES, SECTOR_BYTES
from impl.components.volumes.operations import CONTENT_BYTES_MAX, Delta, DeltaPiece
from impl.host.progress import progress

Pieces = list[DeltaPiece]

QCOW2_EXTERNAL_DATA: Final = 1 << 2
"""The bit among a qcow2 header's incompatible features that says that the data is in another file."""


class Format(StrEnum):
    """The format of a disk image file. It is never guessed, since a guest can make a raw disk look like any format."""

    RAW = "raw"
    QCOW2 = "qcow2"


def download(session: Session, path: str, since: str | None = None) -> Iterator[Pieces]:
    """Yield a snapshot's content in pages of pieces, read through the admin API at the snapshot's URL `path`.

    If `since` names another snapshot, only the differences from that snapshot are yielded.
    """
    start: int | None = 0
    with progress("reading") as shown:
        while start is not None:
            shown.update(f"reading at {size(start)}")
            delta = msgspec.convert(session.admin("GET", f"{path}/delta", since=since, start=start), Delta)
            if delta.pieces:
                yield delta.pieces
            start = delta.next_start


def upload(session: Session, volume: str, size_bytes: int, deltas: Iterable[Pieces]) -> Any:
    """Create a volume through the admin API, write the deltas to it, and return the API's description of it.

    The size is rounded up to whole sectors. If a write fails, CommandError is raised and the incomplete volume remains.
    """
    session.admin("PUT", f"/volumes/{volume}", size_bytes=size_bytes + -size_bytes % SECTOR_BYTES)
    try:
        with progress("writing") as shown:
            for pieces in filter(None, deltas):
                shown.update(f"writing at {size(pieces[0].start)} of {size(size_bytes)}")
                session.admin("POST", f"/volumes/{volume}/delta", pieces=pieces)
    except CommandError as error:
        raise CommandError(f"{error}; {volume} is incomplete: delete it, and try again") from None
    session.admin("POST", f"/volumes/{volume}/compact")  # makes a checkpoint, so that the bytes in use are known
    return session.admin("GET", f"/volumes/{volume}")


def pieces_of(image: BinaryIO) -> Iterator[Pieces]:
    """Read a raw disk image, and yield its non-zero blocks in lists of pieces that each fit into one request."""
    start = image.seek(0)
    while content := image.read(CONTENT_BYTES_MAX):
        content += bytes(-len(content) % SECTOR_BYTES)
        blocks = (content[at : at + BLOCK_BYTES] for at in range(0, len(content), BLOCK_BYTES))
        pieces = []
        for is_zero, alike in groupby(blocks, key=lambda block: block == bytes(len(block))):
            run = b"".join(alike)
            pieces += [] if is_zero else [DeltaPiece(start, start + len(run), run)]
            start += len(run)
        yield pieces


@contextmanager
def read_image(file: Path, kind: Format) -> Iterator[BinaryIO]:
    """Open a disk image for reading as raw bytes. A qcow2 image is first converted to a temporary file by qemu-img.

    Raises CommandError if a qcow2 image refers to another file.
    """
    if kind is Format.QCOW2:
        _require_self_contained(file)
    with tempfile.TemporaryDirectory() as scratch:
        raw = file if kind is Format.RAW else _convert(file, kind, Path(scratch), Format.RAW)
        with raw.open("rb") as image:
            yield image


def write_image(file: Path, kind: Format, size_bytes: int, deltas: Iterable[Pieces]) -> None:
    """Write a volume's pieces to a new sparse image file, which appears under its name only when it is complete.

    Raises CommandError if the file exists already, or the conversion to qcow2 fails.
    """
    if file.exists():
        raise CommandError(f"{file} exists; name a new file")
    with tempfile.TemporaryDirectory(dir=file.parent) as scratch:
        raw = Path(scratch) / "image"
        with raw.open("wb") as image:
            image.truncate(size_bytes)
            for piece in (piece for pieces in deltas for piece in pieces):
                image.seek(piece.start)
                image.write(piece.content)
        (raw if kind is Format.RAW else _convert(raw, Format.RAW, Path(scratch), kind)).rename(file)


def _require_self_contained(file: Path) -> None:
    """Refuse a qcow2 image with a backing file or an external data file, which can name any file of this machine."""
    with file.open("rb") as image:
        version, backing_at, features = struct.unpack(">4xIQ56xQ", image.read(80).ljust(80, b"\0"))
    if backing_at or (version >= 3 and features & QCOW2_EXTERNAL_DATA):
        raise CommandError(
            f"{file} refers to another file, whose content would be imported; if you trust the image, merge the files "
            "with `qemu-img convert` first"
        )


def _convert(source: Path, kind: Format, directory: Path, wanted: Format) -> Path:
    if shutil.which("qemu-img") is None:
        raise CommandError("qcow2 needs qemu-img; install it (Debian: qemu-utils), or use --format raw")
    target = directory.absolute() / "converted"
    command = ("qemu-img", "convert", "-f", kind, "-O", wanted, str(source.absolute()), str(target))
    with progress(f"converting to {wanted}"):
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise CommandError(done.stderr.strip())
    return target


class BackupManifest(msgspec.Struct, frozen=True):
    """The description of one snapshot's backup. `deltas` lists the SHA-256 of each stored delta, in order.

    The deltas apply to the backup named `since`, or to an empty volume if that is None.
    """

    created_ms: int
    size_bytes: int
    since: str | None
    deltas: list[str]


class Backups:
    """The full and incremental backups of one volume's snapshots, stored at the URL `s3://BUCKET/PREFIX`.

    Each backup consists of deltas and a manifest, which is written last. `profile` is the AWS profile of another S3
    store, or None to use the session's endpoint.
    """

    def __init__(self, session: Session, url: str, profile: str | None) -> None:
        self._bucket, _, self._prefix = url.removeprefix("s3://").rstrip("/").partition("/")
        if not url.startswith("s3://") or not self._prefix:
            raise CommandError(f"the backup location is {url!r}; use s3://BUCKET/PREFIX")
        if profile is not None:
            session = Session(None, botocore.session.Session(profile=profile), session.as_json)
        self._s3 = session.client("s3")

    def store(self, snapshot: Any, since: Any | None, deltas: Iterable[Pieces]) -> int:
        """Upload a snapshot's deltas and then its manifest, and return the total size of the deltas in bytes.

        Args:
            snapshot: The admin API's description of the snapshot.
            since: The description of the snapshot on which the deltas build, or None for a full backup.

        Raises:
            CommandError: The backup of `since` is missing, incomplete, or of another snapshot with the same name.
        """
        if since is not None and self._manifest(since["name"]).created_ms != since["created_ms"]:
            raise CommandError(f"the backup {since['name']} is of another snapshot with that name; omit --since")
        if since is not None:
            self._require_complete(since["name"])
        digests, stored_bytes = [], 0
        for body in map(msgspec.msgpack.encode, deltas):
            digests.append(hashlib.sha256(body).hexdigest())
            self._s3.put_object(**self._place(snapshot["name"], digests[-1]), Body=body)
            stored_bytes += len(body)
        manifest = BackupManifest(snapshot["created_ms"], snapshot["size_bytes"], since and since["name"], digests)
        # never replaced, as later backups may build on it
        self._s3.put_object(**self._place(snapshot["name"]), Body=msgspec.json.encode(manifest), IfNoneMatch="*")
        return stored_bytes

    def load(self, name: str) -> tuple[int, Iterator[Pieces]]:
        """Return the volume size in bytes that restoring the backup `name` needs, and the deltas to apply in order.

        The deltas include those of the backups on which it builds. Raises CommandError if data is missing or damaged.
        """
        chain = self._chain(name)
        deltas = (self._delta(each, digest) for each in reversed(chain) for digest in chain[each].deltas)
        return max(each.size_bytes for each in chain.values()), deltas

    def _require_complete(self, name: str) -> None:
        """Raise CommandError unless all deltas that a backup needs exist. Their content is not read."""
        for each, manifest in self._chain(name).items():
            for place in (self._place(each, digest) for digest in manifest.deltas):
                try:
                    self._s3.head_object(**place)
                except self._s3.exceptions.ClientError as error:
                    raise CommandError(f"the backup {name} needs {place['Key']}: {error}; omit --since") from None

    def _chain(self, name: str) -> dict[str, BackupManifest]:
        """Return the manifests of a backup and of the backups on which it builds, by name, newest first."""
        chain = {name: (manifest := self._manifest(name))}
        while (since := manifest.since) is not None:
            if since in chain:
                raise CommandError(f"the backup {since} builds on itself; restore another")
            chain[since] = manifest = self._manifest(since)
        return chain

    def _manifest(self, name: str) -> BackupManifest:
        try:
            return msgspec.json.decode(self._get(self._place(name)), type=BackupManifest)
        except msgspec.DecodeError as error:
            raise CommandError(f"the manifest of the backup {name} is damaged: {error}") from None

    def _delta(self, name: str, digest: str) -> Pieces:
        body = self._get(self._place(name, digest))
        if hashlib.sha256(body).hexdigest() != digest:
            raise CommandError(f"{digest} of the backup {name} is damaged")
        return msgspec.msgpack.decode(body, type=Pieces)

    def _get(self, place: dict[str, str]) -> bytes:
        try:
            return bytes(self._s3.get_object(**place)["Body"].read())
        except self._s3.exceptions.NoSuchKey:
            raise CommandError(f"a backup is missing: there is no s3://{self._bucket}/{place['Key']}") from None

    def _place(self, name: str, file: str = "manifest.json") -> dict[str, str]:
        return {"Bucket": self._bucket, "Key": f"{self._prefix}/{name}/{file}"}
