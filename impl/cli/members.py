"""`amberio members`: adding and removing nodes, and moving slots (docs/operate/nodes-and-disks.md)."""

import math
from typing import Annotated

import msgspec
import typer

from impl.api.admin.membership import MembershipStatus, MemberStatus
from impl.base.units import size
from impl.cli.declarations import command, group, parse_duration, parse_size
from impl.cli.http import CommandError
from impl.cli.nodes import NodeId, wait_until
from impl.cli.output import print_for_people, table
from impl.cli.session import Session


def _finite(weight: float | None) -> float | None:
    if weight is not None and not math.isfinite(weight):
        raise typer.BadParameter(f"{weight} is not a weight; use a number above 0")
    return weight


DryRun = Annotated[bool, typer.Option("--dry-run", help="Only show what would move.")]
Address = Annotated[
    str | None,
    typer.Option(metavar="HOST:PORT", help="Reach the node at this address, its advertise_addr. A new node needs one."),
]
PeerAddress = Annotated[
    str | None,
    typer.Option(
        metavar="HOST:PORT", help="Send traffic between nodes to this address, if the node has a separate one."
    ),
]
Rack = Annotated[
    str | None,
    typer.Option(metavar="NAME", help="Put the node in this failure domain. By default, a new node has its own."),
]
Weight = Annotated[
    float | None,
    typer.Option(
        callback=_finite,
        metavar="NUMBER",
        help="Give the node this share of the data, relative to others. A new node has 1.",
    ),
]

_OUT = ("dead", "removed")

app = group("Add, remove and replace nodes.")


def membership(session: Session) -> MembershipStatus:
    """Fetch the cluster's members and the progress of data moves, as the session's node sees them."""
    return msgspec.convert(session.admin("GET", "/membership"), MembershipStatus)


@command(app, "members status")
def status(session: Session) -> None:
    """Show all members, and the progress of moving data between them.

    Data moves in slots, which are groups of objects with the same replicas. Exits with 1 while any slot is not on the
    nodes where it belongs.
    """
    found = membership(session)
    pace, present = found.pace, [each for each in found.members if each.member.state != "removed"]
    notes = [
        f"{each.member.node}: {text}"
        for each in present
        for text in (each.progress.notes if each.progress else ["does not answer"])
    ]
    stuck = [each.member.node for each in present if found.is_stable and each.member.state != "active"]
    unfinalized = f"{found.slots_moving} slots are moving" if found.slots_moving else "the next move has not begun"
    dead_after_s = 0 if pace.is_paused else pace.dead_after_s
    session.show(
        found,
        f"epoch {found.epoch}: {'stable' if found.is_stable else unfinalized}; "
        f"{found.factor} replicas, write quorum {found.write_quorum}",
        f"moves: {'paused' if pace.is_paused else f'up to {size(pace.bytes_per_s)}/s for each node'}; a node that is "
        f"down is {f'declared dead after {dead_after_s:g} s' if dead_after_s else 'waited for'}\n",
        table(("node", "state", "rack", "weight", "slots", "receiving", "copied"), [_row(each) for each in present]),
        *notes,
        *(f"{node}: no node can take its slots; add one" for node in stuck),
        *(() if found.is_current else (f"{found.seen_from} reaches no quorum, so all this may be out of date",)),
    )
    raise typer.Exit(0 if found.is_current and found.is_stable and not stuck else 1)


@command(app, "members wait")
def wait(
    session: Session,
    timeout: Annotated[float, typer.Option(metavar="SECONDS", help="Give up waiting after this time.")] = 86_400.0,
) -> None:
    """Wait until all slots have moved, and their new copies are verified."""

    def is_stable() -> bool:
        found = membership(session)
        if any(each.member.node == found.seen_from and each.member.state in _OUT for each in found.members):
            raise CommandError(f"{found.seen_from} is no longer a member, and receives no updates; use another node")
        return found.is_current and found.is_stable

    wait_until("all slots have moved", is_stable, timeout)
    status(session)


@command(app, "members add n4 --address 10.0.0.4:8080 --rack d")
def add(
    session: Session,
    node: NodeId,
    *,
    address: Address = None,
    peer_address: PeerAddress = None,
    rack: Rack = None,
    weight: Weight = None,
    dry_run: DryRun = False,
) -> None:
    """Add a node, or take one back that is leaving, dead or removed. Slots move to it once it runs."""
    added = {"node": node, "state": "active", "address": address, "peer_address": peer_address}
    _change(session, dry_run, nodes=[{**added, "rack": rack, "weight": weight}])


@command(app, "members remove n2")
def remove(session: Session, node: NodeId, dry_run: DryRun = False) -> None:
    """Move all slots away from a node, and then remove it. Keep it running until then."""
    _change(session, dry_run, nodes=[{"node": node, "state": "leaving"}])


@command(app, "members dead n2")
def dead(session: Session, node: NodeId, dry_run: DryRun = False) -> None:
    """Declare a node dead: nobody waits for it any more, and its slots are copied from their other replicas."""
    _change(session, dry_run, "no node can take its slots, or it has none", nodes=[{"node": node, "state": "dead"}])


@command(app, "members replace n2 n4 --address 10.0.0.4:8080 --dead")
def replace(
    session: Session,
    node: NodeId,
    new: Annotated[str, typer.Argument(help="The id of the new node.")],
    *,
    address: Address = None,
    peer_address: PeerAddress = None,
    is_dead: Annotated[bool, typer.Option("--dead", help="Declare that the old node is permanently lost.")] = False,
    dry_run: DryRun = False,
) -> None:
    """Remove a node, and add one with its rack, weight and slots, in one change."""
    if new == node:
        raise CommandError(f"to keep the name {node}, start the node on an empty disk; it recovers its data")
    old = next((each.member for each in membership(session).members if each.member.node == node), None)
    added = {"node": new, "state": "active", "address": address, "peer_address": peer_address}
    alike = {"rack": old.rack, "weight": old.weight, "replaces": node} if old else {}
    _change(session, dry_run, nodes=[{"node": node, "state": "dead" if is_dead else "leaving"}, added | alike])


@command(app, "members set n2 --weight 2")
def set_node(
    session: Session, node: NodeId, *, rack: Rack = None, weight: Weight = None, dry_run: DryRun = False
) -> None:
    """Change the rack or the weight of a node."""
    _change(session, dry_run, nodes=[{"node": node, "rack": rack, "weight": weight}])


@command(app, "members factor 5")
def factor(
    session: Session,
    replicas: Annotated[int, typer.Argument(help="The number of copies of each object.")],
    write_quorum: Annotated[
        int | None,
        typer.Option(metavar="N", help="Acknowledge a write once it has this many copies. Default: a majority."),
    ] = None,
    dry_run: DryRun = False,
) -> None:
    """Change the replication factor, or the write quorum."""
    _change(session, dry_run, factor=replicas, write_quorum=write_quorum)
    if (write_quorum or replicas // 2 + 1) == replicas and not session.as_json:
        print_for_people("writes need every replica then: while a node is down, they fail, and so may any change")


@command(app, "members limit 20M")
def limit(
    session: Session, rate: Annotated[str, typer.Argument(help="The limit in bytes per second, such as 20M.")]
) -> None:
    """Limit how fast each node copies and verifies data after a change of members."""
    _pace(session, f"each node copies up to {size(parse_size(rate))}/s", bytes_per_s=parse_size(rate))


@command(app, "members pause")
def pause(session: Session) -> None:
    """Pause the moving of data between nodes.

    No new move begins, and no node is declared dead automatically. Requests are served as before.
    """
    _pace(session, "moves are paused", is_paused=True)


@command(app, "members resume")
def resume(session: Session) -> None:
    """Resume the moving of data after `amberio members pause`."""
    _pace(session, "moves go on", is_paused=False)


@command(app, "members dead-after 30m", "members dead-after off", name="dead-after")
def dead_after(
    session: Session,
    time: Annotated[str, typer.Argument(help="The time that a node may be down, such as 30m, or off.")],
) -> None:
    """Have a node declared dead once it has been down for this long, if enough others are up to take its slots."""
    after_s = 0 if time == "off" else parse_duration(time)
    _pace(session, f"a node that is down is {f'dead after {time}' if after_s else 'waited for'}", dead_after_s=after_s)


def _pace(session: Session, text: str, **fields: object) -> None:
    session.show(session.admin("PUT", "/membership/pace", **fields), text)


def _change(session: Session, dry_run: bool, if_none_move: str = "no slot changes its nodes", **fields: object) -> None:
    plan = session.admin("POST", "/membership", dry_run=dry_run, **fields)
    gains, losses = plan["gains"], plan["losses"]
    rows = [(node, gains.get(node, 0), losses.get(node, 0)) for node in sorted({*gains, *losses})]
    cost = f"about {size(plan['size_bytes'])} to copy, in {plan['at_least_s']:g} s or more"
    session.show(
        plan,
        *((table(("node", "gains slots", "loses slots"), rows), cost) if rows else (if_none_move,)),
        "nothing was changed" if dry_run else f"recorded in epoch {plan['epoch']}; see `amberio members wait`",
    )


def _row(of: MemberStatus) -> tuple[object, ...]:
    member, progress = of.member, of.progress
    copied = f"{progress.paths} paths, {size(progress.size_bytes)}" if progress and of.receiving else None
    return member.node, member.state, member.rack, f"{member.weight:g}", of.slots, of.receiving or None, copied
