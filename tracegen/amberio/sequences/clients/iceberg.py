"""The client of the Iceberg catalog. Unless a step asks for delegated `access`, it uses files with the root key."""

import asyncio
import json
import uuid
import zlib
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final
from urllib.parse import quote, urlencode

from tracegen.amberio.cluster.client.sender import ROOT_KEY, Unavailable
from tracegen.amberio.model.lakehouse import DELTA_URL, WAREHOUSE, kind_of, parent_of
from tracegen.amberio.model.request import RULES
from tracegen.amberio.model.steps import DAY_S, Document, Reply
from tracegen.amberio.sequences.clients import table_files
from tracegen.amberio.sequences.clients.sender import StepSender
from tracegen.clients.signatures import AccessKey
from tracegen.core.cluster import Response

_ROUTES: Final = {
    "CreateNamespace": "POST /namespaces",
    "ListNamespaces": "GET /namespaces?parent={levels}&pageSize=1",
    "UpdateNamespace": "POST {own}/properties",
    "ListTables": "GET {own}/tables?pageSize=1",
    "ListViews": "GET {own}/views?pageSize=100",
    **dict.fromkeys(("CreateTable", "CreateStagedTable", "CreateView"), "POST {parent}/{kind}s"),
    **dict.fromkeys(("LoadNamespace", "LoadTable", "LoadView"), "GET {own}"),
    **dict.fromkeys(("DropNamespace", "DropTable", "DropView"), "DELETE {own}?purgeRequested={purge}"),
    **dict.fromkeys(("AppendRows", "UpdateTable", "UpdateView"), "POST {own}"),
    **dict.fromkeys(("RenameTable", "RenameView"), "POST /{kind}s/rename"),
    "RegisterTable": "POST {parent}/register",
    "RegisterView": "POST {parent}/register-view",
    "CommitTransaction": "POST /transactions/commit",
    "GetConfig": f"GET config?warehouse={WAREHOUSE}",
    "Head": "HEAD {own}",
    "ReadScanPlan": "POST {own}/plan",
    "CancelPlanning": "DELETE {own}/plan/1",
    "ReportMetrics": "POST {own}/metrics",
    "MaintainTable": "POST {own}/maintenance",
    "GetMaintenance": "GET {own}/maintenance",
    "PutSchedule": "PUT {own}/maintenance",
    "DeleteSchedule": "DELETE {own}/maintenance",
    "PutPolicy": "PUT {own}/policy",
    "PutRoleBinding": "PUT {own}/role-binding",
    "GetEffectivePolicy": "GET {own}/effective-policy",
    "SimulatePolicy": "POST /simulate-policy",
    "PutStorageKey": "PUT /catalog/storage-key",
    "DeleteStorageKey": "DELETE /catalog/storage-key",
    "CreateDataFilter": "POST {own}/data-filters",
    "ListDataFilters": "GET {own}/data-filters",
    "DeleteDataFilter": "DELETE {own}/data-filters/{id}",
    **{
        verb + name: f"{verb.upper()} {{own}}/{end}"
        for name, end in (("Tags", "tags"), ("NamespaceQuota", "quota"), ("NamespacePrefix", "encryption-policy"))
        for verb in ("Get", "Put")
    },
}
PAUSE_S: Final = 0.1
"""The pause between requests for files under a rate limit. A throttled step starts again, and might never end."""
_SSE: Final = "x-amz-server-side-encryption"
_DELETED: Final = 2
"""The status that marks an entry of an Iceberg manifest as deleted."""
_Files = Callable[[str, str], Awaitable[Response]]
"""A function that takes an HTTP method and a file's `s3://` location, and sends that request."""


class Failed(Exception):
    """A request within a step has failed. The arguments are the `error` and `message` of the step's `Reply`."""


async def call(sender: StepSender, name: str, parameters: dict[str, Any]) -> Reply:
    """Execute the Iceberg catalog operation `name`, with its reads and writes of files, and return the result.

    An error has its status and its type without the suffix "Exception", such as "404 NoSuchTable".

    Raises:
        Unavailable: The node gave no definite response, or the outcome of a commit is unknown.
    """
    try:
        return Reply(await _execute(sender, name, parameters))
    except Failed as error:
        return Reply(None, *error.args)


async def _execute(sender: StepSender, operation: str, given: dict[str, Any]) -> Any:
    name, kind = given.setdefault("name", ""), kind_of(operation, given)
    own, headers = _url(name, kind), await _headers(sender, operation, given)
    parts = {"own": own, "parent": _url(parent_of(name)), "levels": _levels(name), "kind": kind, "purge": False}
    method, url = _ROUTES[operation].format_map(parts | given).split()
    logged = await _logged_files(sender, own) if operation in ("AppendRows", "UpdateTable") else set()
    document = await _request(sender, method, url, await _body(sender, operation, given), headers)
    if operation == "CreateStagedTable":
        document = await _request(sender, "POST", own, _first_commit(document["metadata"]))
    match document:
        case {"metadata": _} if operation == "LoadTable":
            return _summary(document) | await _contents(sender, own, document, given.get("access"))
        case {"metadata": metadata}:
            dropped = sorted(logged - {each["metadata-file"] for each in metadata.get("metadata-log", ())})
            left = [each for each in dropped if (await _file(_as_root(sender), "HEAD", each)).status == 200]
            return _summary(document) | {"obsolete-files": left}
        case {"file-scan-tasks": tasks}:
            files = partial(_file, _as_root(sender))
            return [table_files.rows(await _read(files, each["data-file"]["file-path"])) for each in tasks]
        case {"next-page-token": _}:
            pages = [document]
            while token := pages[-1]["next-page-token"]:
                pages.append(await _request(sender, method, f"{url}&pageToken={token}"))
            names = [[*each["namespace"], each["name"]] for page in pages for each in page.get("identifiers", ())]
            return [*map(".".join, names or [each for page in pages for each in page.get("namespaces", ())])]
    return document


async def _logged_files(sender: StepSender, url: str) -> set[str]:
    """Return the locations of a table's earlier metadata files, so that their deletion can be checked.

    The result is empty on several nodes, where faults may keep the server from deleting the files.
    """
    with suppress(Failed):
        if sender.setup.nodes == 1:
            metadata = (await _request(_as_root(sender), "GET", url))["metadata"]
            return {each["metadata-file"] for each in metadata.get("metadata-log", ())}
    return set()


async def _headers(sender: StepSender, operation: str, given: Document) -> dict[str, str]:
    headers = {"x-iceberg-access-delegation": given.get("access", "none")}
    if RULES[f"iceberg:{operation}"].is_idempotent:
        today_ms = int(sender.deployment.now_s()) // DAY_S * DAY_S * 1000
        headers["idempotency-key"] = str(uuid.UUID(int=today_ms << 80 | 7 << 76 | 2 << 62 | _unique(sender)))
    if sender.via == "oauth" and sender.key and not sender.key.session_token:
        form = {"grant_type": "client_credentials", "client_id": sender.key.id, "client_secret": sender.key.secret}
        response = await sender.send_unsigned("POST", "/iceberg/v1/oauth/tokens", {}, urlencode(form).encode())
        if response.status != 200:
            raise Failed(str(response.status), repr(response.body))
        headers["authorization"] = f"Bearer {json.loads(response.body)['access_token']}"
    return headers


async def _request(
    sender: StepSender, method: str, url: str, body: object = None, headers: Document | None = None
) -> Any:
    sender = replace(sender, key=None) if "authorization" in (headers := headers or {}) else sender
    target = f"/iceberg/v1/{WAREHOUSE * url.startswith('/')}{url}"
    response = await sender.send(method, target, headers, b"" if body is None else json.dumps(body).encode())
    document = json.loads(response.body or "{}")
    if response.status < 300:
        return document
    error = document.get("error", {"type": "", "message": ""})
    if error["type"] == "CommitStateUnknownException":
        raise Unavailable(error["message"], is_unknown=True)
    raise Failed(f"{response.status} {error['type'].removesuffix('Exception')}".strip(), error["message"])


async def _body(sender: StepSender, operation: str, given: Document) -> object:
    own, properties = _identifier(given["name"]), given.get("properties", {})
    match operation:
        case "CreateNamespace":
            return {"namespace": given["name"].split("."), "properties": properties}
        case "UpdateNamespace":
            return {"updates": properties, "removals": given.get("removals")}
        case "CreateTable" | "CreateStagedTable" | "CreateView":
            more = _view_version(given["sql"]) if "sql" in given else {"stage-create": "Staged" in operation}
            return {"name": own["name"], "schema": table_files.schema(), "properties": properties, **more}
        case "RegisterTable" | "RegisterView":
            return {"name": own["name"], "metadata-location": given["file"]}
        case "RenameTable" | "RenameView":
            return {"source": own, "destination": _identifier(given["to"])}
        case "AppendRows" | "UpdateTable" | "UpdateView":
            return await _commit(sender, kind_of(operation, given), given)
        case "CommitTransaction":
            return {"table-changes": [await _commit(sender, "table", each) for each in given["changes"]]}
        case "ReadScanPlan":
            return {"filter": {"type": "lt", "term": "id", "value": given["below"]}}
        case "SimulatePolicy":
            return {"namespace": own["namespace"], "table": own["name"]} | {
                it: given[it] for it in ("principal", "action")
            }
    return given.get("body")


async def _commit(sender: StepSender, kind: str, change: Document) -> Document:
    requirements, updates = [{"type": f"assert-{kind}-uuid", "uuid": change["uuid"]}], dict[str, Document]()
    if "rows" in change:
        snapshot = await _write_snapshot(_as_root(sender), change)
        requirements += [
            {"type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": snapshot["parent-snapshot-id"]}
        ]
        updates["add-snapshot"] = {"snapshot": snapshot}
        updates["set-snapshot-ref"] = {"ref-name": "main", "type": "branch", "snapshot-id": snapshot["snapshot-id"]}
    else:
        updates["set-properties"] = {"updates": change.get("properties", {})}
        updates["remove-properties"] = {"removals": change.get("removals", [])}
    if "columns" in change:
        updates |= {
            "add-schema": {"schema": table_files.schema(change["columns"])},
            "set-current-schema": {"schema-id": -1},
        }
    if "sql" in change:
        updates |= {
            "add-view-version": _view_version(change["sql"]),
            "set-current-view-version": {"view-version-id": -1},
        }
    return {"identifier": _identifier(change["name"]), "requirements": requirements, "updates": _updates(updates)}


async def _write_snapshot(sender: StepSender, change: Document) -> Document:
    """Upload the files of an append, and return the snapshot to commit.

    If the table or the parent snapshot is gone, a snapshot is still returned, with a parent id that does not exist.
    """
    snapshot = {"snapshot-id": _unique(sender), "sequence-number": change["after"] + 1, "manifest-list": "none"}
    snapshot |= {"timestamp-ms": int(sender.deployment.now_s() - 600) * 1000, "summary": {"operation": "append"}}
    snapshot["parent-snapshot-id"], inherited = change["after"] or None, []
    try:
        metadata = (await _request(sender, "GET", _url(change["name"], "table")))["metadata"]
    except Failed:
        return snapshot
    for each in metadata["snapshots"]:
        if each["sequence-number"] == change["after"]:
            snapshot["parent-snapshot-id"] = each["snapshot-id"]
            inherited = table_files.records(await _read(partial(_file, sender), each["manifest-list"]))
    start = f"{metadata['location']}/data/{snapshot['snapshot-id']}"
    for location, content in table_files.appended(start, snapshot, change["rows"], inherited).items():
        _body_of(await _file(sender, "PUT", location, content))
    return snapshot | {"manifest-list": f"{start}.avro", "schema-id": metadata["current-schema-id"]}


def _first_commit(staged: Document) -> Document:
    updates = {
        "assign-uuid": {"uuid": staged["table-uuid"]},
        "upgrade-format-version": {"format-version": 2},
        "add-schema": {"schema": staged["schemas"][0]},
        "set-current-schema": {"schema-id": -1},
        "add-spec": {"spec": staged["partition-specs"][0]},
        "add-sort-order": {"sort-order": staged["sort-orders"][0]},
        "set-location": {"location": staged["location"]},
        "set-properties": {"updates": staged["properties"]},
    }
    return {"requirements": [{"type": "assert-create"}], "updates": _updates(updates)}


def _summary(document: Document) -> dict[str, Any]:
    metadata = document["metadata"]
    version = _current(metadata, "version")
    return {
        "uuid": metadata.get("table-uuid") or metadata["view-uuid"],
        "file": document["metadata-location"],
        "directory": metadata["location"].rpartition("/")[0],
        "properties": metadata.get("properties"),
        "columns": [each["name"] for each in _current(metadata, "schema")["fields"]],
        "snapshots": [
            (each["sequence-number"], each["summary"]["operation"]) for each in metadata.get("snapshots", ())
        ],
        "sql": version and version["representations"][0]["sql"],
    }


async def _contents(sender: StepSender, url: str, loaded: Document, access: str | None) -> dict[str, Any]:
    files: _Files = partial(_signed, sender, url) if access else partial(_file, _as_root(sender))
    if access == "vended-credentials":
        key = AccessKey(
            *(loaded["config"][f"s3.{it}"] for it in ("access-key-id", "secret-access-key", "session-token"))
        )
        files = partial(_file, replace(sender, key=key))
    tip, found = _current(loaded["metadata"], "snapshot"), dict[str, Any](files=[])
    manifests = table_files.records(await _read(files, tip["manifest-list"])) if tip else []
    for manifest in sorted(manifests, key=lambda each: each["sequence_number"]):
        for entry in table_files.records(await _read(files, manifest["manifest_path"])):
            if entry["status"] != _DELETED:
                found["files"].append(table_files.rows(await _read(files, entry["data_file"]["file_path"])))
    if access:
        found["may-write"] = (await files("PUT", f"{loaded['metadata']['location']}/probe")).status != 403
        found["may-read-outside"] = (await files("GET", f"{DELTA_URL}/1.parquet")).status != 403
    return found


async def _signed(sender: StepSender, url: str, method: str, location: str) -> Response:
    await _pause(sender)
    asked = json.dumps({"method": method, "uri": f"http://localhost{_path(location)}"}).encode()
    if (response := await sender.send("POST", f"/iceberg/v1/{WAREHOUSE}{url}/sign", {}, asked)).status != 200:
        return response
    headers = {name.lower(): value for name, (value,) in json.loads(response.body)["headers"].items()}
    return await replace(sender, key=None).send(method, _path(location), headers)


async def _file(sender: StepSender, method: str, location: str, content: bytes = b"") -> Response:
    if sender.key and sender.key.session_token:
        await _pause(sender)
    is_secret = location.endswith(".parquet") and "encryption" in sender.setup.features
    response = await sender.send(method, _path(location), {_SSE: "AES256"} if is_secret and content else {}, content)
    if is_secret and response.status == 200 and _SSE.encode() not in response.headers:
        raise Failed("a plaintext file with rows of encrypted ones", location)
    return response


async def _pause(sender: StepSender) -> None:
    if "rate_limits" in sender.setup.features:
        await asyncio.sleep(PAUSE_S)


async def _read(files: _Files, location: str) -> bytes:
    return _body_of(await files("GET", location))


def _body_of(response: Response) -> bytes:
    """Return the body of a successful response for a file, or raise `Failed` with an error that no rule predicts."""
    if response.status >= 300:
        raise Failed(f"status {response.status} for a file", repr(response.body))
    return response.body


def _current(metadata: Document, what: str) -> Any:
    return {each[f"{what}-id"]: each for each in metadata.get(f"{what}s", ())}.get(
        metadata.get(f"current-{what}-id", 0)
    )


def _view_version(sql: str) -> Document:
    version = {"version-id": 1, "schema-id": 0, "timestamp-ms": 1, "summary": {}, "default-namespace": ["sales"]}
    return {"view-version": version | {"representations": [{"type": "sql", "sql": sql, "dialect": "spark"}]}}


def _updates(by_action: Document) -> list[Document]:
    return [{"action": action, **fields} for action, fields in by_action.items()]


def _identifier(name: str) -> Document:
    return {"namespace": name.split(".")[:-1], "name": name.split(".")[-1]}


def _url(name: str, kind: str = "namespace") -> str:
    if name and kind != "namespace":
        return f"{_url(parent_of(name))}/{kind}s/{quote(name.split('.')[-1])}"
    return f"/namespaces/{_levels(name)}" if name else "/catalog"


def _levels(name: str) -> str:
    return quote(name).replace(".", "%1F")


def _path(location: str) -> str:
    return quote(location.removeprefix("s3:/"))


def _as_root(sender: StepSender) -> StepSender:
    return replace(sender, key=ROOT_KEY, via="")


def _unique(sender: StepSender) -> int:
    return zlib.crc32(sender.invocation_id.encode())
