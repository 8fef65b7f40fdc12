"""`amberio archive`."""

from collections.abc import Iterable
from typing import Annotated

import typer

from impl.api import archive, native
from impl.cli.declaring import command, group
from impl.cli.nodes import reports
from impl.cli.output import size, table, warn
from impl.cli.session import CommandError, Session, Unavailable
from impl.host.progress import progress

ObjectPath = Annotated[str, typer.Argument(help="BUCKET/KEY; if it ends with a slash, all objects below.")]

app = group("Show the archive's lag; ship objects there, and restore them.")


@command(app, "archive lag")
def lag(session: Session) -> None:
    """Show what waits for the archive on each node. Ends with 1 if the archive does not answer."""
    found, is_whole = reports(session)
    lags = {node: report.archive for node, report in found.items() if report.archive is not None}
    if not lags:
        raise CommandError("this cluster has no archive; see docs/archive.md")
    rows = [
        (node, of.pending, size(of.pending_bytes), f"{of.oldest_s:.0f} s", of.set_aside, of.trouble)
        for node, of in lags.items()
    ]
    session.show(lags, table(("node", "waiting", "size", "oldest", "refused", "trouble"), rows))
    raise typer.Exit(0 if is_whole and not any(of.trouble for of in lags.values()) else 1)


@command(app, "archive ship photos/2026/")
def ship(session: Session, path: ObjectPath) -> None:
    """Ship objects to the archive now, whatever its mode."""
    _for_each(session, path, archive.BLOBS, "shipped")


@command(app, "archive restore photos/cat.jpg")
def restore(session: Session, path: ObjectPath) -> None:
    """Bring objects back from the archive to the disks."""
    _for_each(session, path, archive.RESTORE, "restored")


def _for_each(session: Session, named: str, route: str, verb: str) -> None:
    paths: Iterable[str] = (named,)
    if named.endswith("/"):
        paths = (
            item["path"] for page in session.pages(f"{native.PREFIX}/blobs", prefix=named) for item in page["items"]
        )
    done = failed = 0
    with progress(named) as shown:
        for path in paths:
            try:
                session.send("POST", route + path)
                done += 1
            except Unavailable:
                raise
            except CommandError as error:
                warn(f"{path}: {error}")
                failed += 1
            shown.update(f"{done:,} {verb}")
    session.show({verb: done, "failed": failed}, f"{done:,} {verb}, {failed:,} failed")
    raise typer.Exit(1 if failed else 0)
