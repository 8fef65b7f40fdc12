"""`amberio durability`: verifies all copies, and reports how many lost disks or nodes the data survives."""

from collections import Counter
from typing import Annotated

import msgspec
import typer

from impl.api.admin.durability import ObjectDurability
from impl.cli.declarations import command, group
from impl.cli.http import CommandError
from impl.cli.members import membership
from impl.cli.nodes import Wait, wait_until
from impl.cli.output import table
from impl.cli.session import Session
from impl.node.membership.kinds import KINDS, TotalsByKind
from impl.node.membership.ledger import Durability, LedgerEntry

app = group()


@command(app, "durability", "durability photos/cat.jpg")
def durability(
    session: Session,
    path: Annotated[
        str | None, typer.Argument(metavar="BUCKET/KEY", help="The only object to verify. Default: all data.")
    ] = None,
    wait: Wait = 86_400.0,
) -> None:
    """Verify every copy of all data.

    The report says how many lost disks, nodes and racks the data would survive. The command also reads the whole
    origin, and follows the references of volumes and tables. Exits with 1 if anything is missing or damaged, and
    otherwise with 2 if something could not be checked.
    """
    if path is not None:
        one = msgspec.convert(session.admin("GET", "/durability/object", path=path), ObjectDurability)
        session.show(one, *([_line(one.copies)] if one.copies else []), *notes(one.kinds), _verdict(one))
        raise typer.Exit(exit_code(one.kinds))
    found = count_copies(session, wait)
    kinds = [(kind, of.total, of.damaged, of.unchecked, KINDS[kind]) for kind, of in found.kinds.items()]
    rows = sorted((of.of_disks, of.nodes, of.racks, slots) for of, slots in Counter(found.slots.values()).items())
    coded = f", or lack shards; {found.coded} are coded" if found.coded else ""
    session.show(
        found,
        table(("kind", "total", "damaged", "not checked", "what it is"), kinds),
        f"\n{found.objects} objects and records outside the log, of which {found.short} lack one of their "
        f"{found.factor} copies, or that in the origin{coded}\n",
        table(
            ("survives lost disks", "nodes", "racks", "slots"),
            [("lost", "lost", "lost", row[3]) if row[0] < 0 else row for row in rows],
        ),
        *map(_line, found.examples),
        *notes(found.kinds),
    )
    raise typer.Exit(exit_code(found.kinds))


def exit_code(kinds: TotalsByKind) -> int:
    """Return 1 if any kind of data is damaged, otherwise 2 if any was not checked, and otherwise 0."""
    if any(of.damaged for of in kinds.values()):
        return 1
    return 2 if any(of.unchecked for of in kinds.values()) else 0


def notes(kinds: TotalsByKind) -> list[str]:
    """Return the lines that explain, for each kind of data, what is damaged or was not checked."""
    return [f"{kind}{'' if of.damaged else ', NOT CHECKED'}: {note}" for kind, of in kinds.items() for note in of.notes]


def count_copies(session: Session, wait_s: float, *, repairs: bool = False) -> Durability:
    """Have a node verify every copy of all data, wait for it, and return its report.

    The first active member that answers does the work, so that each count replaces the previous one in the metrics. If
    `repairs` is true, damaged copies are replaced. Raises CommandError if the count fails, and ends the command with
    exit code 1 after `wait_s`.
    """
    status = membership(session)
    up = (each.member.node for each in status.members if each.progress and each.member.state == "active")
    url = f"/nodes/{next(up, status.seen_from)}/durability"

    def counted() -> Durability:
        found = msgspec.convert(session.admin("GET", url), Durability, str_keys=True)
        if found.trouble or not found.began_ms:
            raise CommandError(f"the count has failed: {found.trouble or 'its node has restarted'}")
        return found

    session.admin("POST", url, repairs=repairs)
    wait_until("all copies are verified", lambda: counted().ended_ms > 0, wait_s)
    return counted()


def _verdict(one: ObjectDurability) -> str:
    if one.kinds["keys"].damaged:
        return "cannot be decrypted"
    if exit_code(one.kinds) == 2:
        return "its durability is unknown"
    if one.copies is None or one.survives is None:
        return "its log is damaged" if exit_code(one.kinds) else "its log is verified, and it is as durable as the log"
    if one.survives.nodes < 0:
        return "cannot be read from the disks of the nodes that answer"
    but = ", but not that of the origin" if one.copies.origin and one.copies.origin.is_needed else ""
    of = one.survives
    losses = f"{of.nodes} nodes or disks" if of.disks is None else f"{of.disks} disks, of {of.nodes} nodes"
    return f"survives the loss of {losses}, or of {of.racks} racks{but}"


def _line(entry: LedgerEntry) -> str:
    missing = f"; not on {', '.join(entry.missing)}" if entry.missing else ""
    if entry.disks and entry.disks.wanted > 1:
        missing += f", on {entry.disks.intact} of {entry.disks.wanted} disks"
    shards = ""
    if of := entry.shards:
        spare = f"{of.spare} spare" if of.survives.nodes >= 0 else "TOO FEW TO READ IT"
        on = ", ".join(of.holders) or "no node"
        shards = f"\n  {of.code}: its weakest stripe has {of.verified} of {of.width} shards, {spare}, on {on}"
    archived = ""
    if copy := entry.origin:
        archived = f"\n  {copy.reason or 'verified in the origin'}{'; no node has the body' if copy.is_needed else ''}"
    return f"{entry.path}: verified on {', '.join(entry.verified) or 'no node'}{missing}{shards}{archived}"
