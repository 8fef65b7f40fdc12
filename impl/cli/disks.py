"""`amberio disk`: lists, adds, drains and replaces the disks of running nodes."""

import time
from collections.abc import Callable
from contextlib import suppress
from typing import Annotated, Final

import msgspec
import typer

from impl.api.admin.reports import ClusterStatus, NodeReport
from impl.base.units import size
from impl.cli.declarations import command, group
from impl.cli.http import Unavailable
from impl.cli.nodes import POLL_S, NodeId, cluster_status, rebalancing_line, reports
from impl.cli.output import state, table
from impl.cli.program import warn
from impl.cli.session import Session
from impl.host.progress import progress

WAIT_S: Final = 7 * 86_400.0

Number = Annotated[int, typer.Argument(metavar="DISK", min=1, help="The disk's number, from `disk list`.")]
Wait = Annotated[
    float, typer.Option(metavar="SECONDS", help="Wait at most this long. The node continues the work afterwards.")
]
NoWait = Annotated[bool, typer.Option("--no-wait", help="Return once the work has begun.")]

app = group("List, add, drain and replace the disks of a node.")


@command(app, "disk list")
def list_disks(session: Session) -> None:
    """Show the disks of all nodes. Exits with 1 unless all are healthy."""
    found, is_whole = reports(session)
    pairs = [(node, disk) for node, report in found.items() for disk in report.disks]
    rows = [
        (
            node,
            disk.disk,
            state("draining" if disk.is_draining and disk.status == "healthy" else disk.status),
            f"{disk.weight:g}",
            disk.slots,
            size(disk.size_bytes),
            size(disk.free_bytes),
            disk.path,
        )
        for node, disk in pairs
    ]
    session.show(
        [{"node": node} | msgspec.structs.asdict(disk) for node, disk in pairs],
        table(("node", "disk", "status", "weight", "slots", "size", "free", "path"), rows),
        *(f"{node}, disk {disk.disk}: {disk.reason}" for node, disk in pairs if disk.reason),
        *(f"{node}: {rebalancing_line(report.rebalancing)}" for node, report in found.items() if report.rebalancing),
    )
    raise typer.Exit(0 if is_whole and all(disk.status == "healthy" for _, disk in pairs) else 1)


@command(app, "disk add n1 /mnt/disk2/amberio", "disk add n1 /mnt/large/amberio --weight 4")
def add(
    session: Session,
    node: NodeId,
    path: Annotated[str, typer.Argument(help="An empty or new directory on the node, by its absolute path.")],
    weight: Annotated[
        float,
        typer.Option(
            metavar="NUMBER", help="Give the disk this share of the node's data, relative to the other disks."
        ),
    ] = 1.0,
    wait: Wait = WAIT_S,
    no_wait: NoWait = False,
) -> None:
    """Add a disk to a running node, and wait until it has its share of the data.

    The node remembers the disk across restarts. If PATH is a disk that is being drained, the drain is cancelled.
    """
    number = session.admin("POST", f"/nodes/{node}/disks", path=path, weight=weight)["disk"]
    _finish(session, node, number, None if no_wait else wait, f"{path} is disk {number} of {node}")


@command(app, "disk drain n1 2")
def drain(
    session: Session,
    node: NodeId,
    disk: Number,
    force: Annotated[
        bool, typer.Option("--force", help="Drain the disk even if space or redundancy is lacking.")
    ] = False,
    wait: Wait = WAIT_S,
    no_wait: NoWait = False,
) -> None:
    """Move all data from a disk to the node's others, and wait until it may be removed."""
    session.admin("POST", f"/nodes/{node}/disks/{disk}/drain", force=force)
    _finish(session, node, disk, None if no_wait else wait, f"disk {disk} of {node} is drained, and may be removed")


@command(app, "disk replace n1 2", "disk replace n1 2 /mnt/spare/amberio")
def replace(
    session: Session,
    node: NodeId,
    disk: Number,
    path: Annotated[str | None, typer.Argument(help="An empty or new directory; by default, the disk's own.")] = None,
    wait: Wait = WAIT_S,
    no_wait: NoWait = False,
) -> None:
    """Replace a failed or missing disk by an empty one, and wait until its data is rebuilt.

    To exchange a disk that still works, add the new one and drain the old.
    """
    session.admin("POST", f"/nodes/{node}/disks/{disk}/replace", path=path)
    _finish(session, node, disk, None if no_wait else wait, f"disk {disk} of {node} is rebuilt", _rebuilding)


def _rebuilding(cluster: ClusterStatus, own: NodeReport) -> str:
    """Describe the remaining work of a disk's rebuild, or return "" if there is nothing to wait for.

    Damaged stripes do not count while another disk or node is down, because their repair may need it.
    """
    if own.slots_behind:
        return f"recovering {own.slots_behind} slots from other nodes"
    others = [each.report for each in cluster.nodes]
    is_whole = all(report and all(disk.status == "healthy" for disk in report.disks) for report in others)
    if any(report and (report.are_stripes_unchecked or (is_whole and report.stripes_damaged)) for report in others):
        return f"rebuilding shards of {sum(report.stripes_damaged for report in others if report)} stripes"
    return ""


def _finish(
    session: Session,
    node: str,
    disk: int,
    wait_s: float | None,
    text: str,
    more_work: Callable[[ClusterStatus, NodeReport], str] = lambda cluster, own: "",
) -> None:
    """Wait until a node has finished its work on a disk, even across a restart, and then print `text`.

    If `wait_s` is None, return at once. `more_work` describes further work to wait for, or returns "". The command
    exits with 1 if the time runs out, or if the disk fails while it is not being drained.
    """
    if wait_s is None:
        session.show({"node": node, "disk": disk, "is_done": False}, "the work has begun; see `amberio disk list`")
        return
    end_s, left = time.monotonic() + wait_s, f"{node} does not answer"
    with progress("beginning") as shown:
        while time.monotonic() < end_s:
            with suppress(Unavailable):
                cluster = cluster_status(session)
                if own := next((each.report for each in cluster.nodes if each.node == node), None):
                    left = rebalancing_line(own.rebalancing) if own.rebalancing else more_work(cluster, own)
                    if failed := next((each for each in own.disks if each.disk == disk and each.reason), None):
                        left = left if failed.is_draining else f"disk {disk} has failed: {failed.reason}"
                        end_s = end_s if failed.is_draining else 0.0
            if not left:
                session.show({"node": node, "disk": disk, "is_done": True}, text)
                return
            shown.update(left)
            time.sleep(POLL_S)
    warn(f"the work has not ended: {left}; see `amberio disk list`")
    raise typer.Exit(1)
