"""`amberio tables`: inspects, filters and maintains Iceberg tables. Engines create and fill them."""

from typing import Annotated, Any

import typer

from impl.cli.declaring import command, group
from impl.cli.lakehouse.catalog import Level, TableName, level, table_named
from impl.cli.output import moment, table
from impl.cli.session import CommandError, Session
from impl.cli.values import parse_duration, parse_size
from impl.host.progress import progress

SNAPSHOTS_SHOWN = 10
app = group("Iceberg tables: their content, data filters and maintenance.")


def _duration(meaning: str) -> Any:
    return typer.Option(parser=parse_duration, metavar="DURATION", help=meaning)


@command(app, "tables list lake.sales", name="list")
def list_tables(session: Session, name: Level) -> None:
    """List the tables and views of a namespace."""
    found = {kind: level(session, name).ask("GET", f"/{kind}")["identifiers"] for kind in ("tables", "views")}
    session.show(found, table(("name", "kind"), [(each["name"], kind[:-1]) for kind in found for each in found[kind]]))


@command(app, "tables show lake.sales.orders")
def show(session: Session, name: TableName) -> None:
    """Show a table's location, columns and latest snapshots."""
    found = table_named(session, name).ask("GET")["metadata"]
    schema = next(each for each in found["schemas"] if each["schema-id"] == found["current-schema-id"])
    columns = table(("column", "type"), [(each["name"], each["type"]) for each in schema["fields"]])
    fields = ("operation", "total-records", "total-data-files")
    rows = [
        (each["snapshot-id"], moment(each["timestamp-ms"]), *map(each.get("summary", {}).get, fields))
        for each in found.get("snapshots", [])[-SNAPSHOTS_SHOWN:]
    ]
    session.show(
        found, found["location"], "", columns, "", table(("snapshot", "at", "operation", "rows", "files"), rows)
    )


@command(app, "tables delete lake.sales.orders --purge")
def delete(
    session: Session,
    name: TableName,
    purge: Annotated[bool, typer.Option("--purge", help="Delete its files, too.")] = False,
) -> None:
    """Drop a table from the catalog."""
    with progress(f"dropping {name}"):
        done = table_named(session, name).ask("DELETE", purgeRequested=purge)
    session.show(done, f"dropped {name}; its files {'are deleted' if purge else 'remain'}")


@command(app, "tables maintain lake.sales.orders --compact 32M --expire 5d --orphans 3d --every 1d")
def maintain(
    session: Session,
    name: TableName,
    *,
    compact: Annotated[int | None, typer.Option(parser=parse_size, metavar="SIZE", help="Merge smaller files.")] = None,
    expire: Annotated[int | None, _duration("Expire older snapshots.")] = None,
    keep: Annotated[int, typer.Option(min=1, help="But keep this many of each branch.")] = 1,
    orphans: Annotated[int | None, _duration("Delete older unused files. Must exceed the longest write.")] = None,
    every: Annotated[int | None, _duration("Do so regularly, with this key, instead of now.")] = None,
) -> None:
    """Compact files, expire snapshots and remove orphans. Without options, show the table's size and schedule."""
    named = table_named(session, name)
    steps = {"compact_below_bytes": compact, "expire_after_s": expire, "orphans_after_s": orphans}
    has_steps = any(value is not None for value in steps.values())
    if every is not None:
        if not has_steps:
            raise CommandError("there is nothing to schedule; give --compact, --expire or --orphans")
        named.ask("PUT", "/maintenance", every_s=every, keep_snapshots=keep, **steps)
    with progress(f"maintaining {name}"):
        done = named.ask("POST", "/maintenance", keep_snapshots=keep, **steps) if has_steps and every is None else {}
    done |= named.ask("GET", "/maintenance")
    session.show(done, table((name, ""), done.items()))


@command(app, "tables unschedule lake.sales.orders")
def unschedule(session: Session, name: TableName) -> None:
    """End the regular maintenance of a table."""
    session.show(table_named(session, name).ask("DELETE", "/maintenance"), f"{name} has no schedule")


@command(app, "tables filter lake.sales.orders bob --hide email --rows \"region = 'EU'\"", name="filter")
def add_filter(
    session: Session,
    name: TableName,
    principals: list[str],
    hide: Annotated[list[str] | None, typer.Option(metavar="COLUMN", help="May be repeated.")] = None,
    rows: Annotated[str, typer.Option(metavar="CONDITION", help="The rows that they may see.")] = "",
) -> None:
    """Hide columns or rows from accounts or ARNs, which then read a filtered copy."""
    made = table_named(session, name).ask(
        "POST", "/data-filters", principals=principals, excluded_columns=hide or [], row_filter=rows
    )
    session.show(made, f"filter {made['id']} shows {', '.join(made['columns'])}")


@command(app, "tables filters lake.sales.orders")
def filters(
    session: Session,
    name: TableName,
    remove: Annotated[str, typer.Option(metavar="ID", help="Delete this one first.")] = "",
) -> None:
    """List the data filters of a table."""
    named = table_named(session, name)
    if remove:
        named.ask("DELETE", f"/data-filters/{remove}")
    found = named.ask("GET", "/data-filters")["filters"]
    rows = [(one["id"], ", ".join(one["principals"]), ", ".join(one["columns"]), one["row-filter"]) for one in found]
    session.show(found, table(("id", "principals", "columns", "rows"), rows))
