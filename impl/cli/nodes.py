"""`amberio nodes`: operations on single nodes."""

import time
from collections.abc import Callable, Sequence
from datetime import timedelta
from typing import Annotated, Final

import msgspec
import typer
from rich.table import Table

from impl.api.admin.reports import ClusterStatus, NodeReport, NodeStatus
from impl.base.units import size
from impl.cli.declarations import command, group
from impl.cli.http import Unavailable
from impl.cli.output import state, table
from impl.cli.program import warn
from impl.cli.session import Session
from impl.host.progress import progress
from impl.node.disks.rebalancer import Rebalancing

POLL_S: Final = 0.3
POLL_TIMEOUT_S: Final = 30.0
"""The time after which a poll of a restarting node is repeated, because its connection may be dead."""
WAIT_S: Final = 300.0

NodeId = Annotated[str, typer.Argument(help="The node's id.")]
Wait = Annotated[float, typer.Option(metavar="SECONDS", help="Wait at most this long for a node to finish.")]

app = group("List, drain and restart nodes; show their logs.")


def cluster_status(session: Session) -> ClusterStatus:
    """Fetch the status of the cluster and of all its nodes from the admin API."""
    return msgspec.convert(session.admin("GET", "/cluster"), ClusterStatus)


def report_of(session: Session, node: str) -> NodeReport:
    """Fetch the current report of the node with this id from the admin API."""
    return msgspec.convert(session.admin("GET", f"/nodes/{node}"), NodeReport)


def reports(session: Session) -> tuple[dict[str, NodeReport], bool]:
    """Return the reports of the nodes that answer, by node id, and whether all nodes answered.

    A warning on standard error names the nodes that did not answer.
    """
    nodes = cluster_status(session).nodes
    if silent := [each.node for each in nodes if each.report is None]:
        warn(f"no answer from {', '.join(silent)}")
    return {each.node: each.report for each in nodes if each.report is not None}, not silent


def wait_until(text: str, holds: Callable[[], bool], wait_s: float) -> None:
    """Poll until `holds` returns true, and keep trying while the endpoint is unavailable.

    `text` describes the condition, and completes "waiting until ...". After `wait_s`, the command exits with 1.
    """
    end_s = time.monotonic() + wait_s
    with progress(f"waiting until {text}"):
        while True:
            try:
                if holds():
                    return
                reason = ""
            except Unavailable as error:
                reason = f": {error}"
            if time.monotonic() > end_s:
                warn(f"gave up after {wait_s:g} s of waiting until {text}{reason}")
                raise typer.Exit(1)
            time.sleep(POLL_S)


def restart_and_wait(session: Session, node: str, wait_s: float) -> None:
    """Restart a node, and wait until it answers again. After `wait_s`, the command exits with 1."""
    before = report_of(session, node).incarnation
    session.admin("POST", f"/nodes/{node}/restart", incarnation=before)
    with session.timing_out_after(POLL_TIMEOUT_S):
        wait_until(f"{node} is back", lambda: report_of(session, node).incarnation != before, wait_s)


def nodes_table(nodes: Sequence[NodeStatus]) -> Table:
    """Return a table with each node's status, release, location and resources."""
    rows = [
        (each.node, state(each.status), each.release, each.rack, each.address, each.slots, *_own(each.report))
        for each in nodes
    ]
    return table(("node", "status", "release", "rack", "address", "slots", "free", "memory", "uptime"), rows)


def rebalancing_line(work: Rebalancing) -> str:
    """Return one line on the progress of moving data between a node's disks, with the first obstacle."""
    line = f"{work.step}; {work.slots} slots to move, {size(work.moved_bytes)} moved"
    return f"{line}; held up: {work.obstacles[0]}" if work.obstacles else line


def _own(report: NodeReport | None) -> tuple[object, ...]:
    if report is None:
        return None, None, None
    return size(report.free_bytes), size(report.memory_bytes), timedelta(seconds=int(report.uptime_s))


@command(app, "nodes list")
def list_nodes(session: Session) -> None:
    """Show all nodes."""
    nodes = cluster_status(session).nodes
    session.show(nodes, nodes_table(nodes))


@command(app, "nodes drain n2")
def drain(session: Session, node: NodeId, wait: Wait = 30.0) -> None:
    """Divert new work from a node, and wait until it has finished its requests.

    The node's health check answers 503 until `amberio nodes undrain` or a restart. The node keeps its data, and still
    votes.
    """
    session.admin("PUT", f"/nodes/{node}/drain", draining=True)
    wait_until(f"{node} has finished its requests", lambda: not report_of(session, node).requests, wait)
    session.show(report_of(session, node), f"{node} is draining, with no request in progress")


@command(app, "nodes undrain n2")
def undrain(session: Session, node: NodeId) -> None:
    """Return a draining node to service."""
    session.show(session.admin("PUT", f"/nodes/{node}/drain", draining=False), f"{node} is back in service")


@command(app, "nodes restart n2")
def restart(session: Session, node: NodeId, wait: Wait = WAIT_S) -> None:
    """Restart one node, whatever the state of the others."""
    restart_and_wait(session, node, wait)
    session.show(report_of(session, node), f"{node} has restarted")


@command(app, "nodes logs n2")
def logs(session: Session, node: NodeId) -> None:
    """Print the last lines that a node has logged since it started."""
    lines = session.admin("GET", f"/nodes/{node}/diagnostics")["log"]
    session.show(lines, *lines)
