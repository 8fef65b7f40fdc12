"""The Iceberg REST catalog at /_/iceberg. Each warehouse is a bucket, whose name is the prefix in the URLs.

The bucket's owner and policy control access: a table is the objects below its name (`impl/api/guard.py`). Metadata is
written to the bucket before the commit that refers to it, so clients that read a table without this catalog find it
complete. A failed commit leaves behind a metadata file that nothing refers to.
"""

import re
from typing import Final, NamedTuple

from impl.api import arguments
from impl.api.encryption.service import Encryption
from impl.api.http.exchange import Answer, Handler, Operation, Request, RightOf, json_answer
from impl.api.http.routes import Route
from impl.api.iceberg.commits import Commits
from impl.api.iceberg.errors import CatalogError, CommitFailed, error_answer
from impl.api.iceberg.files import Files
from impl.api.iceberg.namespace_operations import NamespaceOperations
from impl.api.iceberg.namespaces import Namespaces
from impl.api.iceberg.requests import ICEBERG, on_names, on_warehouse
from impl.api.iceberg.table_operations import TableOperations
from impl.api.node_face import ObjectNode
from impl.api.writers import Writers
from impl.errors import AmberioError, Conflict

CONFIG: Final = "/v1/config"
NAMESPACES: Final = "/v1/{prefix}/namespaces"
NAMESPACE: Final = NAMESPACES + "/{namespace}"
TABLES: Final = NAMESPACE + "/tables"
TABLE: Final = TABLES + "/{table}"


class Row(NamedTuple):
    """One operation: method and URL as specified, the specification's name in snake case, permission and handler."""

    method: str
    url: str
    name: str
    right: RightOf
    handle: Handler


class IcebergApi:
    """The catalog operations of one node."""

    def __init__(self, node: ObjectNode, encryption: Encryption, writers: Writers) -> None:
        namespaces, files = Namespaces(node), Files(node, encryption, writers)
        of_namespaces, commits = NamespaceOperations(namespaces), Commits(namespaces, files)
        of_tables = TableOperations(namespaces, files)
        reads, writes, deletes = on_names("s3:GetObject"), on_names("s3:PutObject"), on_names("s3:DeleteObject")
        reads_and_writes = on_names("s3:GetObject", "s3:PutObject")
        self.rows: Final = (
            Row("GET", CONFIG, "get_config", on_warehouse, self.config),
            Row("GET", NAMESPACES, "list_namespaces", on_names("s3:ListBucket"), of_namespaces.list),
            Row("POST", NAMESPACES, "create_namespace", writes, of_namespaces.create),
            Row("GET", NAMESPACE, "load_namespace_metadata", reads, of_namespaces.load),
            Row("HEAD", NAMESPACE, "namespace_exists", reads, of_namespaces.load),
            Row("DELETE", NAMESPACE, "drop_namespace", deletes, of_namespaces.drop),
            Row("POST", NAMESPACE + "/properties", "update_properties", writes, of_namespaces.set_properties),
            Row("GET", TABLES, "list_tables", reads, of_tables.list),
            Row("POST", TABLES, "create_table", writes, of_tables.create),
            Row("POST", NAMESPACE + "/register", "register_table", reads_and_writes, of_tables.register),
            Row("GET", TABLE, "load_table", reads, of_tables.load),
            Row("HEAD", TABLE, "table_exists", reads, of_tables.load),
            Row("POST", TABLE, "update_table", writes, commits.update_table),
            Row("DELETE", TABLE, "drop_table", deletes, of_tables.drop),
            Row("POST", TABLE + "/metrics", "report_metrics", reads, of_tables.take_metrics),
            Row("POST", "/v1/{prefix}/tables/rename", "rename_table", writes, of_tables.rename),
            Row("POST", "/v1/{prefix}/transactions/commit", "commit_transaction", writes, commits.commit_transaction),
        )

    def routes(self) -> tuple[Route, ...]:
        """The routes of these operations."""
        found: dict[str, dict[str, Operation]] = {}
        for row in self.rows:
            pattern = f"{ICEBERG}{re.sub('{[a-z]+}', '[^/]+', row.url)}"
            operation = Operation(f"iceberg_{row.name}", _with_error_answers(row.handle), row.right)
            found.setdefault(pattern, {})[row.method] = operation
        return tuple(Route(pattern, operations) for pattern, operations in found.items())

    async def config(self, request: Request) -> Answer:
        """The client's configuration: the requested warehouse becomes the prefix of all further URLs."""
        warehouse = arguments.query_arguments(request.query).get("warehouse", "")
        if not warehouse:
            raise CatalogError("say which warehouse: the name of a bucket, as ?warehouse=NAME")
        endpoints = [f"{row.method} {row.url}" for row in self.rows if row.url != CONFIG]
        return json_answer(200, {"defaults": {}, "overrides": {"prefix": warehouse}, "endpoints": endpoints})


def _with_error_answers(handle: Handler) -> Handler:
    """Wraps an operation so that its errors have the format of the Iceberg specification."""

    async def answer_any(request: Request) -> Answer:
        try:
            return await handle(request)
        except Conflict as error:
            return error_answer(CommitFailed(str(error)))
        except AmberioError as error:
            return error_answer(error)

    return answer_any
