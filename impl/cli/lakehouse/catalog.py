"""What the commands of the Iceberg catalog share: names as people type them, and requests."""

import csv
from typing import Annotated, Any, NamedTuple

import msgspec
import typer

from impl.cli.session import CommandError, Session
from impl.services.catalog.entries import SEPARATOR

Level = Annotated[str, typer.Argument(metavar="WAREHOUSE[.NAMESPACE]", help='Write "a.b" for a name with dots.')]
OfTable = Annotated[str | None, typer.Option("--table", metavar="NAME", help="Only this table of the namespace.")]
TableName = Annotated[str, typer.Argument(metavar="WAREHOUSE.NAMESPACE.TABLE")]


class Named(NamedTuple):
    """A warehouse, a namespace or a table."""

    session: Session
    warehouse: str
    namespace: list[str]
    table: str | None = None

    def ask(self, method: str, ending: str = "", /, **fields: object) -> Any:
        """Send a request to its URL with this ending."""
        url = f"/namespaces/{SEPARATOR.join(self.namespace)}" if self.namespace else "/catalog"
        return self.ask_warehouse(method, url + (f"/tables/{self.table}" if self.table else "") + ending, **fields)

    def ask_warehouse(self, method: str, url: str, /, **fields: object) -> Any:
        """Send a request to a URL of its warehouse. Underscores in the names of fields become hyphens."""
        path, given = f"/iceberg/v1/{self.warehouse}{url}", {k.replace("_", "-"): v for k, v in fields.items()}
        query, body = (None, msgspec.json.encode(given)) if method in ("PUT", "POST") else (given, b"")
        return msgspec.json.decode(self.session.send(method, path, query, body) or b"{}")


def levels_of(text: str) -> list[str]:
    """The levels of a name, quoted as in SQL."""
    return next(csv.reader([text], delimiter=".")) or [""]


def level(session: Session, text: str, table: str | None = None) -> Named:
    """A warehouse or a namespace; or this table in it."""
    warehouse, *namespace = levels_of(text)
    return Named(session, warehouse, namespace, table)


def table_named(session: Session, text: str) -> Named:
    """A table. Raises CommandError."""
    if len(levels := levels_of(text)) < 3 or not all(levels):
        raise CommandError(f"{text!r} does not name a table; use WAREHOUSE.NAMESPACE.TABLE")
    return Named(session, levels[0], levels[1:-1], levels[-1])


def pairs(texts: list[str] | None) -> dict[str, str]:
    """Arguments of the form KEY=VALUE."""
    return {key: value for key, _, value in (text.partition("=") for text in texts or ())}
