"""The `amberio catalog` commands, which manage Iceberg namespaces, access to tables, and table maintenance.

There is no command to create a table, because query engines do that.
"""

import csv
from pathlib import Path
from typing import Annotated, Any, NamedTuple
from urllib.parse import quote

import msgspec
import typer

from impl.cli.declarations import command, group, parse_duration, parse_size, subgroup
from impl.cli.http import CommandError
from impl.cli.iam_client import read_policy
from impl.cli.output import moment, table
from impl.cli.session import Session
from impl.components.lakehouse.catalog.entries import SEPARATOR
from impl.host.progress import progress

Level = Annotated[
    str,
    typer.Argument(
        metavar="WAREHOUSE[.NAMESPACE]", help='The warehouse or namespace. Write "a.b" for a name with dots.'
    ),
]
OfTable = Annotated[
    str | None, typer.Option("--table", metavar="NAME", help="Apply the command only to this table of the namespace.")
]
TableName = Annotated[str, typer.Argument(metavar="WAREHOUSE.NAMESPACE.TABLE", help="The table's full name.")]
app = group("Iceberg warehouses, namespaces and tables.")
warehouses_app = subgroup(app, "warehouses", "Access to Iceberg tables. Every bucket is a warehouse.")
namespaces_app = subgroup(app, "namespaces", "Namespaces of the Iceberg catalog.")
Pairs = Annotated[list[str] | None, typer.Argument(metavar="KEY=VALUE", help="The values to set.")]
Removes = Annotated[bool, typer.Option("--none", help="Remove the current setting.")]
SNAPSHOTS_SHOWN = 10
tables_app = subgroup(app, "tables", "Iceberg tables: their content, data filters and maintenance.")


class Named(NamedTuple):
    """A warehouse, namespace or table named on the command line, with the session for sending requests about it."""

    session: Session
    warehouse: str
    namespace: list[str]
    table: str | None = None

    def ask(self, method: str, ending: str = "", /, **fields: object) -> Any:
        """Send a request to the URL of this warehouse, namespace or table, and return the decoded JSON response.

        `ending` is appended to the URL. `fields` are sent as in `ask_warehouse`.
        """
        url = f"/namespaces/{SEPARATOR.join(self.namespace)}" if self.namespace else "/catalog"
        return self.ask_warehouse(method, url + (f"/tables/{self.table}" if self.table else "") + ending, **fields)

    def ask_warehouse(self, method: str, url: str, /, **fields: object) -> Any:
        """Send a request to a URL relative to the warehouse, and return the decoded JSON response.

        `fields` become the JSON body of a PUT or POST, and the query of any other request. Underscores in their names
        become hyphens.
        """
        path, given = f"/iceberg/v1/{self.warehouse}{url}", {k.replace("_", "-"): v for k, v in fields.items()}
        query, body = (None, msgspec.json.encode(given)) if method in ("PUT", "POST") else (given, b"")
        return msgspec.json.decode(self.session.send(method, path, query, body) or b"{}")


def levels_of(text: str) -> list[str]:
    """Split a dotted name into its levels. As in SQL, a level in double quotes may contain dots."""
    return next(csv.reader([text], delimiter=".")) or [""]


def level(session: Session, text: str, table: str | None = None) -> Named:
    """Parse WAREHOUSE[.NAMESPACE]. If `table` is given, the result names that table within the namespace."""
    warehouse, *namespace = levels_of(text)
    return Named(session, warehouse, namespace, table)


def table_named(session: Session, text: str) -> Named:
    """Parse WAREHOUSE.NAMESPACE.TABLE. Raises CommandError if a level is missing or empty."""
    if len(levels := levels_of(text)) < 3 or not all(levels):
        raise CommandError(f"{text!r} does not name a table; use WAREHOUSE.NAMESPACE.TABLE")
    return Named(session, levels[0], levels[1:-1], levels[-1])


def pairs(texts: list[str] | None) -> dict[str, str]:
    """Parse arguments of the form KEY=VALUE into a dictionary."""
    return {key: value for key, _, value in (text.partition("=") for text in texts or ())}


@command(warehouses_app, "catalog warehouses storage-key lake", name="storage-key")
def storage_key(
    session: Session, warehouse: Annotated[str, typer.Argument(help="The warehouse's name.")], removes: Removes = False
) -> None:
    """Make your access key the warehouse's storage key, so that a role on a table includes access to its files."""
    done = level(session, warehouse).ask("DELETE" if removes else "PUT", "/storage-key")
    session.show(done, f"{warehouse} has no storage key" if removes else f"this key is the storage key of {warehouse}")


@command(
    warehouses_app,
    "catalog warehouses bind lake.sales TableReader bob carol",
    "catalog warehouses bind lake.sales TableWriter --table orders",
)
def bind(
    session: Session,
    name: Level,
    role: Annotated[str, typer.Argument(help="The role: CatalogAdmin, NamespaceOwner, TableWriter or TableReader.")],
    principals: Annotated[
        list[str] | None,
        typer.Argument(metavar="PRINCIPAL", help="The accounts or ARNs that get the role. Without any, nobody has it."),
    ] = None,
    only: OfTable = None,
) -> None:
    """Give a role to exactly these accounts or ARNs: CatalogAdmin, NamespaceOwner, TableWriter or TableReader."""
    done = level(session, name, only).ask("PUT", "/role-binding", role=role, principals=principals or [])
    session.show(done, f"{role}: {', '.join(principals or ['nobody'])}")


@command(warehouses_app, "catalog warehouses policy lake.sales", "catalog warehouses policy lake policy.json")
def policy(
    session: Session,
    name: Level,
    file: Annotated[Path | None, typer.Argument(help="The new policy, in JSON.")] = None,
    only: OfTable = None,
    removes: Removes = False,
) -> None:
    """Show the policies and roles that apply, inherited ones included; with a file, first replace the policy."""
    named = level(session, name, only)
    if file or removes:
        named.ask("PUT", "/policy", policy=file and read_policy(file))
    found = named.ask("GET", "/effective-policy")
    rows = [(each["level"], msgspec.json.encode(each["policy"]["Statement"]).decode()) for each in found["policies"]]
    session.show(found, table(("on", "statements"), rows) if rows else "no policy: the bucket's permissions decide")


@command(warehouses_app, "catalog warehouses tags lake.sales class=secret")
def tags(session: Session, name: Level, new: Pairs = None, only: OfTable = None, removes: Removes = False) -> None:
    """Show the tags that policy conditions see. With KEY=VALUE arguments, first replace the tags of this level."""
    named = level(session, name, only)
    if new or removes:
        named.ask("PUT", "/tags", tags=pairs(new))
    found = named.ask("GET", "/tags")
    session.show(found, table(("tag", "value"), found["effective-tags"].items()))


@command(warehouses_app, "catalog warehouses simulate lake.sales bob LoadTable --table orders")
def simulate(
    session: Session,
    name: Level,
    principal: Annotated[str, typer.Argument(help="An account or an ARN.")],
    action: Annotated[str, typer.Argument(help="The action to test, such as LoadTable.")],
    only: OfTable = None,
) -> None:
    """Show whether an account, or one of your users or roles, would be allowed an action, and why."""
    named = level(session, name)
    found = named.ask_warehouse(
        "POST", "/simulate-policy", principal=principal, action=action, namespace=named.namespace, table=only
    )
    session.show(found, f"{found['decision']}: {found['reason']}")
    if found["decision"] != "allowed":
        raise typer.Exit(1)


@command(namespaces_app, "catalog namespaces list lake")
def list_namespaces(session: Session, name: Level) -> None:
    """List the namespaces directly below a warehouse or a namespace."""
    named = level(session, name)
    found = named.ask_warehouse("GET", "/namespaces", parent=quote(SEPARATOR.join(named.namespace)))
    session.show(found, table(("namespace",), [(".".join(each),) for each in found["namespaces"]]))


@command(
    namespaces_app,
    "catalog namespaces create lake.sales",
    "catalog namespaces create lake.logs commit.rebase-appends=true",
)
def create_namespace(session: Session, name: Level, properties: Pairs = None) -> None:
    """Create a namespace, optionally with properties."""
    named = level(session, name)
    made = named.ask_warehouse("POST", "/namespaces", namespace=named.namespace, properties=pairs(properties))
    session.show(made, f"created {name}")


@command(namespaces_app, "catalog namespaces delete lake.sales")
def delete_namespace(session: Session, name: Level) -> None:
    """Delete an empty namespace."""
    session.show(level(session, name).ask("DELETE"), f"deleted {name}")


@command(namespaces_app, "catalog namespaces limits lake.sales --tables 100 --prefix s3://lake/encrypted")
def limits(
    session: Session,
    name: Level,
    tables: Annotated[
        int | None, typer.Option(min=0, metavar="N", help="Allow at most this many tables and views.")
    ] = None,
    prefix: Annotated[
        str | None, typer.Option(metavar="URL", help="Require new tables to be below this location.")
    ] = None,
    removes: Removes = False,
) -> None:
    """Show or set the quota and the encryption prefix of a namespace."""
    named = level(session, name)
    if tables is not None or removes:
        named.ask("PUT", "/quota", max_tables=tables)
    if prefix or removes:
        named.ask("PUT", "/encryption-policy", required_location_prefix=prefix)
    found = named.ask("GET", "/quota") | named.ask("GET", "/encryption-policy")
    session.show(found, table(list(found), [list(found.values())]))


def _duration(meaning: str) -> Any:
    return typer.Option(parser=parse_duration, metavar="DURATION", help=meaning)


@command(tables_app, "catalog tables list lake.sales")
def list_tables(session: Session, name: Level) -> None:
    """List the tables and views of a namespace."""
    found = {kind: level(session, name).ask("GET", f"/{kind}")["identifiers"] for kind in ("tables", "views")}
    session.show(found, table(("name", "kind"), [(each["name"], kind[:-1]) for kind in found for each in found[kind]]))


@command(tables_app, "catalog tables show lake.sales.orders")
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


@command(tables_app, "catalog tables delete lake.sales.orders --purge")
def delete(
    session: Session,
    name: TableName,
    purge: Annotated[bool, typer.Option("--purge", help="Also delete the table's files.")] = False,
) -> None:
    """Drop a table from the catalog."""
    with progress(f"dropping {name}"):
        done = table_named(session, name).ask("DELETE", purgeRequested=purge)
    session.show(done, f"dropped {name}; its files {'are deleted' if purge else 'remain'}")


@command(tables_app, "catalog tables maintain lake.sales.orders --compact 32M --expire 5d --orphans 3d --every 1d")
def maintain(
    session: Session,
    name: TableName,
    *,
    compact: Annotated[
        int | None, typer.Option(parser=parse_size, metavar="SIZE", help="Merge data files that are smaller than this.")
    ] = None,
    expire: Annotated[int | None, _duration("Expire snapshots that are older than this.")] = None,
    keep: Annotated[
        int, typer.Option(min=1, metavar="N", help="Keep this many snapshots of each branch in spite of --expire.")
    ] = 1,
    orphans: Annotated[
        int | None, _duration("Delete unused files older than this, which must exceed the longest write.")
    ] = None,
    every: Annotated[
        int | None, _duration("Schedule the maintenance at this interval, with your key, instead of running it now.")
    ] = None,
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


@command(tables_app, "catalog tables unschedule lake.sales.orders")
def unschedule(session: Session, name: TableName) -> None:
    """Remove the maintenance schedule of a table."""
    session.show(table_named(session, name).ask("DELETE", "/maintenance"), f"{name} has no schedule")


@command(tables_app, "catalog tables filter lake.sales.orders bob --hide email --rows \"region = 'EU'\"", name="filter")
def add_filter(
    session: Session,
    name: TableName,
    principals: Annotated[
        list[str], typer.Argument(metavar="PRINCIPAL", help="The accounts or ARNs to which the filter applies.")
    ],
    hide: Annotated[list[str] | None, typer.Option(metavar="COLUMN", help="Hide this column.")] = None,
    rows: Annotated[
        str, typer.Option(metavar="CONDITION", help="Show only the rows that satisfy this condition.")
    ] = "",
) -> None:
    """Hide columns or rows from accounts or ARNs, which then read a filtered copy."""
    made = table_named(session, name).ask(
        "POST", "/data-filters", principals=principals, excluded_columns=hide or [], row_filter=rows
    )
    session.show(made, f"filter {made['id']} shows {', '.join(made['columns'])}")


@command(tables_app, "catalog tables filters lake.sales.orders")
def filters(
    session: Session,
    name: TableName,
    remove: Annotated[
        str, typer.Option(metavar="ID", help="Delete the filter with this id before listing the others.")
    ] = "",
) -> None:
    """List the data filters of a table."""
    named = table_named(session, name)
    if remove:
        named.ask("DELETE", f"/data-filters/{remove}")
    found = named.ask("GET", "/data-filters")["filters"]
    rows = [(one["id"], ", ".join(one["principals"]), ", ".join(one["columns"]), one["row-filter"]) for one in found]
    session.show(found, table(("id", "principals", "columns", "rows"), rows))
