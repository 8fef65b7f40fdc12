"""`amberio snapshots`."""

from pathlib import Path
from typing import Annotated

import typer

from impl.cli.block.transfer import Backups, Format, download, upload, write_image
from impl.cli.block.volumes import ImageFormat, Name, show_volumes
from impl.cli.declaring import command, group
from impl.cli.output import moment, size, table
from impl.cli.session import CommandError, Session

Snapshot = Annotated[str, typer.Argument(metavar="VOLUME@SNAPSHOT", help="The snapshot.")]
NewName = Annotated[str, typer.Argument(help="The name of the new volume.")]
Store = Annotated[
    str | None, typer.Option(metavar="NAME", help="The AWS profile of another S3 store, with its endpoint_url.")
]

app = group("Snapshots of volumes: take, clone, roll back to, export and back up.")


def _path(snapshot: str, other: str | None = None) -> str:
    """The path of a snapshot in the admin API, or that of another one of the same volume."""
    volume, _, name = snapshot.partition("@")
    if not volume or not name:
        raise CommandError(f"the snapshot is {snapshot!r}; use VOLUME@SNAPSHOT, such as data@monday")
    return f"/volumes/{volume}/snapshots/{other or name}"


@command(app, "snapshots list data", name="list")
def list_snapshots(session: Session, volume: Name) -> None:
    """Show the snapshots of a volume, oldest first."""
    found = session.admin("GET", f"/volumes/{volume}/snapshots")
    rows = [(of["name"], moment(of["created_ms"]), size(of["size_bytes"]), size(of["used_bytes"])) for of in found]
    session.show(found, table(("snapshot", "created", "size", "used"), rows))


@command(app, "snapshots create data@monday")
def create(session: Session, snapshot: Snapshot) -> None:
    """Keep a volume as a loss of power would leave it now. Its clients do not wait for this."""
    session.show(session.admin("PUT", _path(snapshot)), f"created {snapshot}")


@command(app, "snapshots delete data@monday")
def delete(session: Session, snapshot: Snapshot) -> None:
    """Delete a snapshot. Its clones stay as they are."""
    session.show(session.admin("DELETE", _path(snapshot)), f"deleted {snapshot}")


@command(app, "snapshots clone debian@installed web1")
def clone(session: Session, snapshot: Snapshot, name: NewName) -> None:
    """Create a volume that starts as a snapshot, and shares its bytes until they are overwritten."""
    show_volumes(session, session.admin("POST", f"{_path(snapshot)}/clone", name=name))


@command(app, "snapshots rollback data@monday")
def rollback(session: Session, snapshot: Snapshot) -> None:
    """Replace the content of a volume that is not in use with that of a snapshot. All snapshots stay."""
    show_volumes(session, session.admin("POST", f"{_path(snapshot)}/rollback"))


@command(app, "snapshots export data@monday monday.qcow2 --format qcow2")
def export(
    session: Session,
    snapshot: Snapshot,
    file: Annotated[Path, typer.Argument(help="The image to write.")],
    kind: ImageFormat = Format.RAW,
) -> None:
    """Write a snapshot to a sparse image file."""
    found = session.admin("GET", _path(snapshot))
    write_image(file, kind, found["size_bytes"], download(session, _path(snapshot)))
    session.show(found, f"wrote {size(found['used_bytes'])} to {file}")


@command(app, "snapshots backup data@tuesday s3://backups/data --since monday")
def backup(
    session: Session,
    snapshot: Snapshot,
    url: Annotated[str, typer.Argument(help="s3://BUCKET/PREFIX, the same for all backups of the volume.")],
    since: Annotated[str | None, typer.Option(metavar="SNAPSHOT", help="One that is backed up there already.")] = None,
    store_profile: Store = None,
) -> None:
    """Copy a snapshot into a bucket: all of it, or only its difference from another one."""
    found, base = session.admin("GET", _path(snapshot)), since and session.admin("GET", _path(snapshot, since))
    stored_bytes = Backups(session, url, store_profile).store(found, base, download(session, _path(snapshot), since))
    place = f"{url.rstrip('/')}/{found['name']}"
    session.show({"url": place, "stored_bytes": stored_bytes}, f"stored {size(stored_bytes)} at {place}")


@command(app, "snapshots restore s3://backups/data/tuesday data2")
def restore(
    session: Session,
    url: Annotated[str, typer.Argument(help="s3://BUCKET/PREFIX/SNAPSHOT.")],
    name: NewName,
    store_profile: Store = None,
) -> None:
    """Create a volume from a backup, and those that it builds on."""
    prefix, _, snapshot = url.rstrip("/").rpartition("/")
    show_volumes(session, upload(session, name, *Backups(session, prefix, store_profile).load(snapshot)))
