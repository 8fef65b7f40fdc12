"""`amberio audit`: lists and exports the events of the nodes' audit logs."""

import time
from collections.abc import Mapping
from typing import Annotated, Any

import typer

from impl.api.admin.endpoints import PREFIX
from impl.cli.declarations import command, group, parse_duration
from impl.cli.output import moment, print_json, table
from impl.cli.program import warn
from impl.cli.session import Session
from impl.services.admin.audit_log import PAGE_MAX

Kind = Annotated[
    str | None, typer.Option(metavar="KIND", help="Show only events of this kind: change, denial or object.")
]
Search = Annotated[str | None, typer.Option(metavar="TEXT", help="Show only events that contain this text.")]
Since = Annotated[
    int | None,
    typer.Option(parser=parse_duration, metavar="AGE", help="Show only events up to this age, such as 15m, 2h or 7d."),
]

app = group("Read who changed what, and who was denied.")


@command(app, "audit list", "audit list --kind denial --search alice --since 2h")
def list_events(
    session: Session,
    kind: Kind = None,
    search: Search = None,
    since: Since = None,
    limit: Annotated[int, typer.Option(min=1, max=PAGE_MAX, metavar="N", help="Show at most this many events.")] = 50,
) -> None:
    """Show the newest audit events of all nodes. Exits with 1 if any events are missing."""
    page = session.admin("GET", "/audit", kind=kind, search=search, since_ms=_ago_ms(since), limit=limit)
    titles = ("time", "status", "operation", "on", "account", "by", "key", "from", "details")
    session.show(page["events"], table(titles, [_row(event) for event in page["events"]]))
    _end(page["missing"])


@command(app, "audit export --since 1d")
def export(session: Session, kind: Kind = None, search: Search = None, since: Since = None) -> None:
    """Print all audit events as lines of JSON, newest first. Exits with 1 if any events are missing."""
    missing: dict[str, str] = {}
    for page in session.pages(f"{PREFIX}/audit", kind=kind, search=search, since_ms=_ago_ms(since), limit=PAGE_MAX):
        missing |= page["missing"]
        for event in page["events"]:
            print_json(event)
    _end(missing)


def _row(event: Mapping[str, Any]) -> tuple[object, ...]:
    shown = {**event, "principal": event["principal"].rpartition(":")[2]}
    fields = ("status", "operation", "resource", "account", "principal", "access_key_id", "source_ip", "details")
    return moment(event["time_ms"]), *(shown[name] or None for name in fields)


def _ago_ms(seconds: int | None) -> int:
    return 0 if seconds is None else max(0, int((time.time() - seconds) * 1000))


def _end(missing: Mapping[str, str]) -> None:
    for node, reason in missing.items():
        warn(f"events of {node} are missing: {reason}")
    raise typer.Exit(1 if missing else 0)
