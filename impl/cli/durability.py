"""`amberio durability`: how many losses the data survives, by copies that were just verified."""

from collections import Counter
from typing import Annotated

import msgspec
import typer

from impl.api.admin.membership import ObjectDurability
from impl.cli.declaring import command, group
from impl.cli.members import membership
from impl.cli.nodes import Wait, wait_until
from impl.cli.output import table
from impl.cli.session import CommandError, Session
from impl.node.moving.ledger import Durability, Entry

app = group()


@command(app, "durability", "durability photos/cat.jpg")
def durability(
    session: Session,
    path: Annotated[str | None, typer.Argument(help="One object, as bucket/key.")] = None,
    wait: Wait = 86_400.0,
) -> None:
    """Read and verify every copy, and say how many losses the data survives. Ends with 1 if one is missing."""
    if path is not None:
        one = msgspec.convert(session.admin("GET", "/durability/object", path=path), ObjectDurability)
        session.show(
            one,
            _line(one.copies),
            f"survives the loss of {one.survives.nodes} nodes or disks, or of {one.survives.racks} racks"
            if one.survives.nodes >= 0
            else "cannot be read from the nodes that answer",
        )
        raise typer.Exit(1 if one.copies.missing or one.copies.lacks_shards else 0)
    found = count_copies(session, wait)
    rows = sorted((of.nodes, of.racks, slots) for of, slots in Counter(found.slots.values()).items())
    coded = f", or lack shards; {found.coded} are coded" if found.coded else ""
    session.show(
        found,
        f"{found.objects} objects, of which {found.short} have fewer than {found.factor} verified copies{coded}\n",
        table(("survives lost nodes or disks", "survives lost racks", "slots"), rows),
        *map(_line, found.examples),
    )
    raise typer.Exit(1 if found.short else 0)


def count_copies(session: Session, wait_s: float, *, mends: bool = False) -> Durability:
    """A pass of the ledger; by the same node while that is up, so that each replaces the last one in the metrics."""
    status = membership(session)
    up = (each.member.node for each in status.members if each.progress and each.member.state == "active")
    url = f"/nodes/{next(up, status.seen_from)}/durability"

    def counted() -> Durability:
        found = msgspec.convert(session.admin("GET", url), Durability, str_keys=True)
        if found.trouble or not found.began_ms:
            raise CommandError(f"the count has failed: {found.trouble or 'its node has restarted'}")
        return found

    session.admin("POST", url, mends=mends)
    wait_until("all copies are verified", lambda: counted().ended_ms > 0, wait_s)
    return counted()


def _line(entry: Entry) -> str:
    missing = f"; not on {', '.join(entry.missing)}" if entry.missing else ""
    shards = ""
    if of := entry.shards:
        spare = f"{of.spare} spare" if of.survives.nodes >= 0 else "TOO FEW TO READ IT"
        on = ", ".join(of.holders) or "no node"
        shards = f"\n  {of.code}: its weakest stripe has {of.verified} of {of.width} shards, {spare}, on {on}"
    return f"{entry.path}: verified on {', '.join(entry.verified) or 'no node'}{missing}{shards}"
