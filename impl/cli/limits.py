"""`amberio limits`: manages the rate limits of access keys and accounts."""

from collections.abc import Mapping
from typing import Annotated

import typer

from impl.base.units import size
from impl.cli.declarations import command, group, parse_size
from impl.cli.output import table
from impl.cli.session import Session

Subject = Annotated[str, typer.Argument(help="An access key id, or an account for all its keys and sessions together.")]

app = group("Limit the rate of a key or an account.")


@command(app, "limits list")
def list_limits(session: Session) -> None:
    """Show all rate limits."""
    _show(session, session.admin("GET", "/limits"))


@command(app, "limits set AKIABACKUP --requests 200 --bandwidth 50M")
def set_limit(
    session: Session,
    subject: Subject,
    requests: Annotated[
        float | None, typer.Option(metavar="N", help="Admit this many requests per second on each node.")
    ] = None,
    bandwidth: Annotated[
        int | None,
        typer.Option(
            parser=parse_size, metavar="SIZE", help="Admit this many bytes per second on each node, such as 50M."
        ),
    ] = None,
) -> None:
    """Replace the rate limit of a key or an account.

    The limit applies to each node separately. Requests beyond it get 503 SlowDown.
    """
    if requests is None and bandwidth is None:
        raise typer.BadParameter("give --requests, --bandwidth or both")
    _show(session, session.admin("PUT", f"/limits/{subject}", requests_per_s=requests, bytes_per_s=bandwidth))


@command(app, "limits remove AKIABACKUP")
def remove(session: Session, subject: Subject) -> None:
    """Remove the rate limit of a key or an account."""
    _show(session, session.admin("PUT", f"/limits/{subject}"))


def _show(session: Session, limits: Mapping[str, Mapping[str, float | None]]) -> None:
    rows = [(name, of["requests_per_s"], of["bytes_per_s"] and size(of["bytes_per_s"])) for name, of in limits.items()]
    session.show(limits, table(("key or account", "requests/s", "bytes/s"), rows))
