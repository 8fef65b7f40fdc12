"""`amberio archive`."""

from collections.abc import Iterable
from typing import Annotated

import msgspec
import typer

from impl.api.native import api, archive
from impl.cli.declarations import command, group
from impl.cli.http import CommandError, Unavailable
from impl.cli.nodes import reports
from impl.cli.output import size, table
from impl.cli.program import warn
from impl.cli.session import Session
from impl.host.progress import progress

ObjectPath = Annotated[str, typer.Argument(help="BUCKET/KEY; if it ends with a slash, all objects below.")]
ConflictPath = Annotated[str, typer.Argument(help="BUCKET/KEY, as `amberio archive conflicts` lists it.")]

app = group("Ship objects to the archive, restore them, and resolve conflicts there.")


@command(app, "archive lag")
def lag(session: Session) -> None:
    """Show what waits for the archive on each node. Exits with 1 if the archive does not answer.

    These are the nodes' queues. `amberio durability` verifies what the archive holds.
    """
    found, is_whole = reports(session)
    lags = {node: report.archive for node, report in found.items() if report.archive is not None}
    if not lags:
        raise CommandError("this cluster has no archive; see docs/operate/archive.md")
    rows = [
        (node, of.pending, size(of.pending_bytes), f"{of.oldest_s:.0f} s", of.quarantined, of.trouble)
        for node, of in lags.items()
    ]
    session.show(lags, table(("node", "waiting", "size", "oldest", "refused", "trouble"), rows))
    raise typer.Exit(0 if is_whole and not any(of.trouble for of in lags.values()) else 1)


@command(app, "archive ship photos/2026/")
def ship(session: Session, path: ObjectPath) -> None:
    """Ship objects to the archive now, whatever its mode, and read them back. Exits with 1 unless all succeed."""
    _for_each(session, path, archive.BLOBS, "shipped")


@command(app, "archive restore photos/cat.jpg")
def restore(session: Session, path: ObjectPath) -> None:
    """Bring objects back from the archive to the disks, verified. Exits with 1 unless all succeed."""
    _for_each(session, path, archive.RESTORE, "restored")


@command(app, "archive conflicts")
def conflicts(session: Session) -> None:
    """List the objects that someone else has changed at an exclusive origin. Exits with 1 if there are any.

    A node lists those of which it is a replica. `amberio archive lag` counts them on each node, among the refused.
    """
    found, after = [], ""
    while page := msgspec.json.decode(session.send("GET", archive.PREFIX, {"after": after}))["refused"]:
        found += [each for each in page if each["is_conflict"]]
        after = page[-1]["path"]
    rows = [(each["path"], each["reason"]) for each in found]
    session.show(found, table(("path", "conflict"), rows) if rows else "no conflicts")
    raise typer.Exit(1 if found else 0)


@command(app, "archive keep-ours photos/cat.jpg", name="keep-ours")
def keep_ours(session: Session, path: ConflictPath) -> None:
    """Resolve a conflict: replace the origin's object by the cluster's, or delete it if that is deleted."""
    session.show(msgspec.json.decode(session.send("POST", archive.KEEP_OURS + path)), f"{path}: kept ours")


@command(app, "archive take-theirs photos/cat.jpg", name="take-theirs")
def take_theirs(session: Session, path: ConflictPath) -> None:
    """Resolve a conflict: replace the cluster's object by the origin's, or delete it if that is deleted."""
    session.show(msgspec.json.decode(session.send("POST", archive.TAKE_THEIRS + path)), f"{path}: took theirs")


def _for_each(session: Session, named: str, route: str, verb: str) -> None:
    paths: Iterable[str] = (named,)
    if named.endswith("/"):
        pages = session.pages(f"{api.PREFIX}/blobs", prefix=named, exact="true")
        paths = (item["path"] for page in pages for item in page["items"])
    done = failed = 0
    may_be_evicted = False
    with progress(named) as shown:
        for path in paths:
            try:
                may_be_evicted |= msgspec.json.decode(session.send("POST", route + path)).get("may_be_evicted", False)
                done += 1
            except Unavailable:
                raise
            except CommandError as error:
                warn(f"{path}: {error}")
                failed += 1
            shown.update(f"{done:,} {verb}")
    session.show({verb: done, "failed": failed}, f"{done:,} {verb}, {failed:,} failed")
    if may_be_evicted:
        warn("eviction is on, so they may leave the disks again; to keep them, set archive.evict to false")
    if not done and not failed:
        warn(f"no object begins with {named!r}")
    raise typer.Exit(1 if failed or not done else 0)
