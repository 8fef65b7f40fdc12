"""`amberio warehouses` and `amberio namespaces`: who may use tables, and how they are grouped."""

from pathlib import Path
from typing import Annotated
from urllib.parse import quote

import msgspec
import typer

from impl.cli.declaring import command, group
from impl.cli.lakehouse.catalog import Level, OfTable, level, pairs
from impl.cli.output import table
from impl.cli.session import Session
from impl.services.catalog.entries import SEPARATOR

app = group("Access to Iceberg tables. Every bucket is a warehouse.")
namespaces_app = group("Namespaces of the Iceberg catalog.")
Pairs = Annotated[list[str] | None, typer.Argument(metavar="[KEY=VALUE]...")]
Removes = Annotated[bool, typer.Option("--none", help="Remove what is set.")]


@command(app, "warehouses storage-key lake")
def storage_key(session: Session, warehouse: str, removes: Removes = False) -> None:
    """Make your key the storage key: a role on a table then includes access to its files."""
    done = level(session, warehouse).ask("DELETE" if removes else "PUT", "/storage-key")
    session.show(done, f"{warehouse} has no storage key" if removes else f"this key is the storage key of {warehouse}")


@command(
    app, "warehouses bind lake.sales TableReader bob carol", "warehouses bind lake.sales TableWriter --table orders"
)
def bind(
    session: Session,
    name: Level,
    role: str,
    principals: Annotated[list[str] | None, typer.Argument()] = None,
    only: OfTable = None,
) -> None:
    """Give a role to exactly these accounts or ARNs: CatalogAdmin, NamespaceOwner, TableWriter or TableReader."""
    done = level(session, name, only).ask("PUT", "/role-binding", role=role, principals=principals or [])
    session.show(done, f"{role}: {', '.join(principals or ['nobody'])}")


@command(app, "warehouses policy lake.sales", "warehouses policy lake policy.json")
def policy(
    session: Session,
    name: Level,
    file: Annotated[Path | None, typer.Argument()] = None,
    only: OfTable = None,
    removes: Removes = False,
) -> None:
    """Show the policies and roles that apply, inherited ones included; with a file, first replace the policy."""
    named = level(session, name, only)
    if file or removes:
        named.ask("PUT", "/policy", policy=file and file.read_text(encoding="utf-8"))
    found = named.ask("GET", "/effective-policy")
    rows = [(each["level"], msgspec.json.encode(each["policy"]["Statement"]).decode()) for each in found["policies"]]
    session.show(found, table(("on", "statements"), rows) if rows else "no policy: the bucket's permissions decide")


@command(app, "warehouses tags lake.sales class=secret")
def tags(session: Session, name: Level, new: Pairs = None, only: OfTable = None, removes: Removes = False) -> None:
    """Show the tags that conditions see; with arguments, first replace those of this level."""
    named = level(session, name, only)
    if new or removes:
        named.ask("PUT", "/tags", tags=pairs(new))
    found = named.ask("GET", "/tags")
    session.show(found, table(("tag", "value"), found["effective-tags"].items()))


@command(app, "warehouses simulate lake.sales bob LoadTable --table orders")
def simulate(session: Session, name: Level, principal: str, action: str, only: OfTable = None) -> None:
    """Would an account, or a user or role of yours, be allowed an action? Says why."""
    named = level(session, name)
    found = named.ask_warehouse(
        "POST", "/simulate-policy", principal=principal, action=action, namespace=named.namespace, table=only
    )
    session.show(found, f"{found['decision']}: {found['reason']}")
    if found["decision"] != "allowed":
        raise typer.Exit(1)


@command(namespaces_app, "namespaces list lake", name="list")
def list_namespaces(session: Session, name: Level) -> None:
    """List the namespaces directly below a warehouse or a namespace."""
    named = level(session, name)
    found = named.ask_warehouse("GET", "/namespaces", parent=quote(SEPARATOR.join(named.namespace)))
    session.show(found, table(("namespace",), [(".".join(each),) for each in found["namespaces"]]))


@command(namespaces_app, "namespaces create lake.sales", "namespaces create lake.logs commit.rebase-appends=true")
def create(session: Session, name: Level, properties: Pairs = None) -> None:
    """Create a namespace, with properties."""
    named = level(session, name)
    made = named.ask_warehouse("POST", "/namespaces", namespace=named.namespace, properties=pairs(properties))
    session.show(made, f"created {name}")


@command(namespaces_app, "namespaces delete lake.sales")
def delete(session: Session, name: Level) -> None:
    """Delete an empty namespace."""
    session.show(level(session, name).ask("DELETE"), f"deleted {name}")


@command(namespaces_app, "namespaces limits lake.sales --tables 100 --prefix s3://lake/encrypted")
def limits(
    session: Session,
    name: Level,
    tables: Annotated[int | None, typer.Option(min=0, help="The most tables and views.")] = None,
    prefix: Annotated[str | None, typer.Option(help="Where new tables must be.")] = None,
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
