"""`amberio volumes`: block volumes and their snapshots."""

import os
from pathlib import Path
from typing import Annotated, Any

import typer

from impl.base.units import size
from impl.cli.declarations import command, group, parse_size, subgroup
from impl.cli.http import CommandError
from impl.cli.output import moment, table
from impl.cli.session import Session
from impl.components.volumes.transfer import Backups, Format, download, pieces_of, read_image, upload, write_image
from impl.host.progress import progress

Name = Annotated[str, typer.Argument(help="The volume's name.")]
Size = Annotated[
    int,
    typer.Argument(parser=parse_size, metavar="SIZE", help="The volume's size, in bytes or with a unit, such as 10G."),
]
ImageFormat = Annotated[
    Format,
    typer.Option(
        "--format", metavar="FORMAT", help=f"Use this image format: {' or '.join(Format)}. qcow2 needs qemu-img."
    ),
]

app = group("Block volumes and their snapshots.")
Snapshot = Annotated[str, typer.Argument(metavar="VOLUME@SNAPSHOT", help="The snapshot's full name.")]
NewName = Annotated[str, typer.Argument(help="The name of the new volume.")]
Store = Annotated[
    str | None,
    typer.Option(metavar="NAME", help="Use the S3 store at the endpoint_url of this AWS profile for the backup."),
]
snapshots_app = subgroup(app, "snapshots", "Snapshots of volumes: take, clone, roll back to, export and back up.")


def show_volumes(session: Session, result: Any) -> None:
    """Print the admin API's description of one volume, or of a list of volumes, as a table or as JSON."""
    rows = [
        (of["name"], size(of["size_bytes"]), size(of["used_bytes"]), of["snapshots"], of["node"], _notes(of) or None)
        for of in (result if isinstance(result, list) else [result])
    ]
    session.show(result, table(("volume", "size", "used", "snapshots", "node", "notes"), rows))


def _notes(volume: Any) -> str:
    iops, bytes_per_s = volume["qos"]["iops"], volume["qos"]["bytes_per_s"]
    notes = (
        volume["origin"] and f"clone of {volume['origin']}",
        iops and f"{iops} IOPS",
        bytes_per_s and f"{size(bytes_per_s)}/s",
        volume["hosts"] and f"for {' '.join(volume['hosts'])}",
        "" if volume["write_through"] else "write cache",
        volume["resizable"] and "resizable",
    )
    return ", ".join(filter(None, notes))


@command(app, "volumes list")
def list_volumes(session: Session) -> None:
    """Show all volumes. The bytes in use are as of the last checkpoint, and include shared ones."""
    show_volumes(session, session.admin("GET", "/volumes"))


@command(app, "volumes show data --json")
def show(session: Session, volume: Name) -> None:
    """Show one volume."""
    show_volumes(session, session.admin("GET", f"/volumes/{volume}"))


@command(app, "volumes create data 10G")
def create(session: Session, volume: Name, size_bytes: Size) -> None:
    """Create an empty volume, which reads as zeros and takes space only as it is written."""
    show_volumes(session, session.admin("PUT", f"/volumes/{volume}", size_bytes=size_bytes))


@command(app, "volumes import debian debian.qcow2 --format qcow2")
def import_image(
    session: Session,
    volume: Name,
    file: Annotated[Path, typer.Argument(help="An image, or a block device.")],
    kind: ImageFormat = Format.RAW,
) -> None:
    """Create a volume from an image. Blocks of zeros take no space."""
    with read_image(file, kind) as image:
        show_volumes(session, upload(session, volume, image.seek(0, os.SEEK_END), pieces_of(image)))


@command(app, "volumes resize data 20G")
def resize(session: Session, volume: Name, size_bytes: Size) -> None:
    """Make a volume larger. iSCSI and NVMe tell their hosts; NBD clients see it when they connect again."""
    show_volumes(session, session.admin("POST", f"/volumes/{volume}", size_bytes=size_bytes))


@command(app, "volumes delete data")
def delete(session: Session, volume: Name) -> None:
    """Delete a volume that is not in use, and has no snapshots."""
    session.show(session.admin("DELETE", f"/volumes/{volume}"), f"deleted {volume}")


@command(app, "volumes qos data --iops 500 --bandwidth 50M --burst 10", "volumes qos data --iops 0")
def qos(
    session: Session,
    volume: Name,
    iops: Annotated[
        int | None, typer.Option(min=0, metavar="N", help="Admit this many requests per second; 0 means no limit.")
    ] = None,
    bandwidth: Annotated[
        int | None,
        typer.Option(parser=parse_size, metavar="SIZE", help="Admit this many bytes per second; 0 means no limit."),
    ] = None,
    burst: Annotated[
        float | None,
        typer.Option(min=0, metavar="SECONDS", help="Let an idle volume save up this much credit for a burst."),
    ] = None,
) -> None:
    """Set a volume's limits on requests and bandwidth, with immediate effect. Omitted limits keep their values."""
    given = {"iops": iops, "bytes_per_s": bandwidth, "burst_s": burst}
    limits = session.admin("GET", f"/volumes/{volume}")["qos"]
    limits |= {name: value for name, value in given.items() if value is not None}
    show_volumes(session, session.admin("POST", f"/volumes/{volume}", qos=limits))


@command(app, "volumes allow data tls:web1 chap:web1", "volumes allow data --all")
def allow(
    session: Session,
    volume: Name,
    hosts: Annotated[
        list[str] | None,
        typer.Argument(metavar="HOST", help="The clients to allow: tls:COMMON_NAME, chap:USER or nvme:HOST_NQN."),
    ] = None,
    everybody: Annotated[bool, typer.Option("--all", help="Allow every client that the node admits.")] = False,
) -> None:
    """Replace the list of clients that may use a volume and its snapshots. Others lose access immediately."""
    if bool(hosts) == everybody:
        raise CommandError("give either hosts or --all")
    show_volumes(session, session.admin("POST", f"/volumes/{volume}", hosts=hosts or []))


@command(app, "volumes set data --resizable", "volumes set data --no-write-through")
def set_options(
    session: Session,
    volume: Name,
    write_through: Annotated[
        bool | None,
        typer.Option(help="Acknowledge only durable writes, as by default. If not, a crash loses the unflushed ones."),
    ] = None,
    resizable: Annotated[bool | None, typer.Option(help="Let clients grow the volume.")] = None,
) -> None:
    """Change how a volume is served by NBD."""
    show_volumes(session, session.admin("POST", f"/volumes/{volume}", write_through=write_through, resizable=resizable))


@command(app, "volumes attach data n2")
def attach(session: Session, volume: Name, node: Annotated[str, typer.Argument(help="The node's id.")]) -> None:
    """Move a volume to a node, which then waits a minute for a client. NBD clients of the former node get errors."""
    show_volumes(session, session.admin("POST", f"/nodes/{node}/volumes/{volume}/attach"))


@command(app, "volumes detach data")
def detach(session: Session, volume: Name) -> None:
    """Detach a volume from its node. Its NBD clients get errors, and lose what they have not flushed."""
    show_volumes(session, session.admin("POST", f"/volumes/{volume}/detach"))


@command(app, "volumes stats data")
def stats(session: Session, volume: Name) -> None:
    """Show the statistics of the requests to a volume, for each node since it started."""
    found = session.admin("GET", f"/volumes/{volume}/statistics")
    rows = [
        (node, kind, of["requests"], size(of["size_bytes"]), _mean(of), of["errors"])
        for node in sorted(found)
        for kind, of in found[node]["operations"].items()
    ]
    throttled = f"throttled for {sum(each['throttled_s'] for each in found.values()):.1f} s"
    session.show(found, table(("node", "operation", "requests", "bytes", "mean", "errors"), rows), throttled)


def _mean(traffic: Any) -> str | None:
    return f"{1000 * traffic['total_s'] / traffic['requests']:.2f} ms" if traffic["requests"] else None


@command(app, "volumes flatten web1")
def flatten(session: Session, volume: Name) -> None:
    """Give a clone its own copy of all data that it shares with the snapshot from which it was made."""
    moved_bytes = 0
    with progress("copying") as shown:
        while more := session.admin("POST", f"/volumes/{volume}/flatten")["moved_bytes"]:
            moved_bytes += more
            shown.update(f"copied {size(moved_bytes)}")
    session.show({"moved_bytes": moved_bytes}, f"copied {size(moved_bytes)}")


@command(app, "volumes compact data")
def compact(session: Session, volume: Name) -> None:
    """Move live data out of mostly unused extents, so that they can be deleted. A busy volume does this by itself."""
    with progress("compacting"):
        result = session.admin("POST", f"/volumes/{volume}/compact")
    session.show(result, f"moved {size(result['moved_bytes'])}")


@command(app, "volumes collect")
def collect(session: Session) -> None:
    """Delete the extents that no volume or snapshot needs, as the cluster does every hour."""
    with progress("collecting"):
        result = session.admin("DELETE", "/volume-garbage")
    session.show(result, f"deleted {size(result['size_bytes'])} in {result['registers']} objects")


def _path(snapshot: str, other: str | None = None) -> str:
    """Return the admin API path of VOLUME@SNAPSHOT, or that of the same volume's snapshot `other` if it is given."""
    volume, _, name = snapshot.partition("@")
    if not volume or not name:
        raise CommandError(f"the snapshot is {snapshot!r}; use VOLUME@SNAPSHOT, such as data@monday")
    return f"/volumes/{volume}/snapshots/{other or name}"


@command(snapshots_app, "volumes snapshots list data")
def list_snapshots(session: Session, volume: Name) -> None:
    """Show the snapshots of a volume, oldest first."""
    found = session.admin("GET", f"/volumes/{volume}/snapshots")
    rows = [(of["name"], moment(of["created_ms"]), size(of["size_bytes"]), size(of["used_bytes"])) for of in found]
    session.show(found, table(("snapshot", "created", "size", "used"), rows))


@command(snapshots_app, "volumes snapshots create data@monday")
def create_snapshot(session: Session, snapshot: Snapshot) -> None:
    """Take a crash-consistent snapshot of a volume, without pausing its clients."""
    session.show(session.admin("PUT", _path(snapshot)), f"created {snapshot}")


@command(snapshots_app, "volumes snapshots delete data@monday")
def delete_snapshot(session: Session, snapshot: Snapshot) -> None:
    """Delete a snapshot. Its clones stay as they are."""
    session.show(session.admin("DELETE", _path(snapshot)), f"deleted {snapshot}")


@command(snapshots_app, "volumes snapshots clone debian@installed web1")
def clone_snapshot(session: Session, snapshot: Snapshot, name: NewName) -> None:
    """Create a volume that starts as a snapshot, and shares its bytes until they are overwritten."""
    show_volumes(session, session.admin("POST", f"{_path(snapshot)}/clone", name=name))


@command(snapshots_app, "volumes snapshots rollback data@monday")
def rollback_snapshot(session: Session, snapshot: Snapshot) -> None:
    """Replace the content of a volume that is not in use with that of a snapshot. All snapshots stay."""
    show_volumes(session, session.admin("POST", f"{_path(snapshot)}/rollback"))


@command(snapshots_app, "volumes snapshots export data@monday monday.qcow2 --format qcow2")
def export_snapshot(
    session: Session,
    snapshot: Snapshot,
    file: Annotated[Path, typer.Argument(help="The image to write.")],
    kind: ImageFormat = Format.RAW,
) -> None:
    """Write a snapshot to a sparse image file."""
    found = session.admin("GET", _path(snapshot))
    write_image(file, kind, found["size_bytes"], download(session, _path(snapshot)))
    session.show(found, f"wrote {size(found['used_bytes'])} to {file}")


@command(snapshots_app, "volumes snapshots backup data@tuesday s3://backups/data --since monday")
def backup_snapshot(
    session: Session,
    snapshot: Snapshot,
    url: Annotated[
        str, typer.Argument(help="The destination, s3://BUCKET/PREFIX. Use the same for all backups of the volume.")
    ],
    since: Annotated[
        str | None,
        typer.Option(
            metavar="SNAPSHOT", help="Copy only the changes since this snapshot, which is already backed up at URL."
        ),
    ] = None,
    store_profile: Store = None,
) -> None:
    """Back up a snapshot to a bucket, either in full or as its differences from an earlier backup."""
    found, base = session.admin("GET", _path(snapshot)), since and session.admin("GET", _path(snapshot, since))
    stored_bytes = Backups(session, url, store_profile).store(found, base, download(session, _path(snapshot), since))
    place = f"{url.rstrip('/')}/{found['name']}"
    session.show({"url": place, "stored_bytes": stored_bytes}, f"stored {size(stored_bytes)} at {place}")


@command(snapshots_app, "volumes snapshots restore s3://backups/data/tuesday data2")
def restore_snapshot(
    session: Session,
    url: Annotated[str, typer.Argument(help="The backup to restore: s3://BUCKET/PREFIX/SNAPSHOT.")],
    name: NewName,
    store_profile: Store = None,
) -> None:
    """Create a volume from a backup. An incremental backup also needs the backups on which it builds."""
    prefix, _, snapshot = url.rstrip("/").rpartition("/")
    show_volumes(session, upload(session, name, *Backups(session, prefix, store_profile).load(snapshot)))
