"""`amberio volumes`."""

import os
from pathlib import Path
from typing import Annotated, Any

import typer

from impl.cli.block.transfer import Format, pieces_of, read_image, upload
from impl.cli.declaring import command, group
from impl.cli.output import size, table
from impl.cli.session import CommandError, Session
from impl.cli.values import parse_size
from impl.host.progress import progress

Name = Annotated[str, typer.Argument(help="The volume's name.")]
Size = Annotated[int, typer.Argument(parser=parse_size, metavar="SIZE", help="Bytes, or with a unit: 10G.")]
ImageFormat = Annotated[Format, typer.Option("--format", help="qcow2 needs qemu-img.")]

app = group("Block volumes: create, grow, limit, import, and move them between nodes.")


def show_volumes(session: Session, result: Any) -> None:
    """Print a volume, or a list of them."""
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
        volume["write_through"] and "write-through",
        volume["resizable"] and "resizable",
    )
    return ", ".join(filter(None, notes))


@command(app, "volumes list", name="list")
def list_volumes(session: Session) -> None:
    """Show all volumes. The bytes in use are as of the last checkpoint, and include shared ones."""
    show_volumes(session, session.admin("GET", "/volumes"))


@command(app, "volumes show data --json")
def show(session: Session, volume: Name) -> None:
    """Show one volume."""
    show_volumes(session, session.admin("GET", f"/volumes/{volume}"))


@command(app, "volumes create data 10G")
def create(session: Session, volume: Name, size_bytes: Size) -> None:
    """Create a volume of zeros; it takes space as it is written."""
    show_volumes(session, session.admin("PUT", f"/volumes/{volume}", size_bytes=size_bytes))


@command(app, "volumes import debian debian.qcow2 --format qcow2", name="import")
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
    iops: Annotated[int | None, typer.Option(min=0, help="Requests a second; 0: no limit.")] = None,
    bandwidth: Annotated[
        int | None, typer.Option(parser=parse_size, metavar="SIZE", help="Bytes a second; 0: no limit.")
    ] = None,
    burst: Annotated[float | None, typer.Option(min=0, help="Seconds of each that an idle volume saves up.")] = None,
) -> None:
    """Limit a volume, at once. What you leave out stays as it is."""
    given = {"iops": iops, "bytes_per_s": bandwidth, "burst_s": burst}
    limits = session.admin("GET", f"/volumes/{volume}")["qos"]
    limits |= {name: value for name, value in given.items() if value is not None}
    show_volumes(session, session.admin("POST", f"/volumes/{volume}", qos=limits))


@command(app, "volumes allow data tls:web1 chap:web1", "volumes allow data --all")
def allow(
    session: Session,
    volume: Name,
    hosts: Annotated[list[str] | None, typer.Argument(help="tls:COMMON_NAME, chap:USER or nvme:HOST_NQN.")] = None,
    everybody: Annotated[bool, typer.Option("--all", help="Every client that the node lets in.")] = False,
) -> None:
    """Replace the list of clients that may use a volume and its snapshots. Others are shut out at once."""
    if bool(hosts) == everybody:
        raise CommandError("give either hosts or --all")
    show_volumes(session, session.admin("POST", f"/volumes/{volume}", hosts=hosts or []))


@command(app, "volumes set data --write-through", name="set")
def set_options(
    session: Session,
    volume: Name,
    write_through: Annotated[bool | None, typer.Option(help="Answer each write only once it is durable.")] = None,
    resizable: Annotated[bool | None, typer.Option(help="Let clients grow the volume.")] = None,
) -> None:
    """Change how a volume is served by NBD."""
    show_volumes(session, session.admin("POST", f"/volumes/{volume}", write_through=write_through, resizable=resizable))


@command(app, "volumes attach data n2")
def attach(session: Session, volume: Name, node: Annotated[str, typer.Argument(help="The node's id.")]) -> None:
    """Move a volume to a node, which waits a minute for a client. NBD clients of the former one get errors."""
    show_volumes(session, session.admin("POST", f"/nodes/{node}/volumes/{volume}/attach"))


@command(app, "volumes detach data")
def detach(session: Session, volume: Name) -> None:
    """Take a volume away from its node. Its NBD clients get errors, and lose what they have not flushed."""
    show_volumes(session, session.admin("POST", f"/volumes/{volume}/detach"))


@command(app, "volumes stats data")
def stats(session: Session, volume: Name) -> None:
    """Show the requests to a volume since each node started."""
    found = session.admin("GET", f"/volumes/{volume}/statistics")
    rows = [
        (node, kind, of["requests"], size(of["size_bytes"]), _mean(of), of["errors"])
        for node in sorted(found)
        for kind, of in found[node]["operations"].items()
    ]
    throttled = f"held back by its limits for {sum(each['throttled_s'] for each in found.values()):.1f} s"
    session.show(found, table(("node", "operation", "requests", "bytes", "mean", "errors"), rows), throttled)


def _mean(traffic: Any) -> str | None:
    return f"{1000 * traffic['total_s'] / traffic['requests']:.2f} ms" if traffic["requests"] else None


@command(app, "volumes flatten web1")
def flatten(session: Session, volume: Name) -> None:
    """Give a clone its own copy of all that it shares with its origin."""
    moved_bytes = 0
    with progress("copying") as shown:
        while more := session.admin("POST", f"/volumes/{volume}/flatten")["moved_bytes"]:
            moved_bytes += more
            shown.update(f"copied {size(moved_bytes)}")
    session.show({"moved_bytes": moved_bytes}, f"copied {size(moved_bytes)}")


@command(app, "volumes compact data")
def compact(session: Session, volume: Name) -> None:
    """Empty the extents that are mostly overwritten or discarded, as a busy volume does by itself."""
    with progress("compacting"):
        result = session.admin("POST", f"/volumes/{volume}/compact")
    session.show(result, f"moved {size(result['moved_bytes'])}")


@command(app, "volumes collect")
def collect(session: Session) -> None:
    """Delete the extents that no volume or snapshot needs, as the cluster does every hour."""
    with progress("collecting"):
        result = session.admin("DELETE", "/volume-garbage")
    session.show(result, f"deleted {size(result['size_bytes'])} in {result['registers']} objects")
