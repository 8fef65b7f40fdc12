"""The model's rules for Delta Sharing (docs/use/tables.md#delta-sharing).

A recipient's step is authenticated by its parameter `token`, and the step's caller is ignored.
"""

import math
from collections.abc import Iterator, Mapping

from tracegen.amberio.model.lakehouse import (
    COLUMNS,
    DELTA_TABLE,
    DELTA_URL,
    Entry,
    FileUrl,
    Recipient,
    SharedTable,
    Snapshot,
)
from tracegen.amberio.model.patterns import PRESENT, Unordered
from tracegen.amberio.model.principals import DENIED, authorize_admin
from tracegen.amberio.model.request import INVALID, NOT_FOUND, Request, read, rule
from tracegen.amberio.model.rules.catalog import BAD_REQUEST, FORBIDDEN, Named, holder_of, lasting_key
from tracegen.amberio.model.rules.iceberg import EXISTS, GET, rows_of
from tracegen.amberio.model.state import State
from tracegen.amberio.model.steps import DAY_S, Caller, Document, Step

ANYWHERE, ELSEWHERE = "0.0.0.0/0", "203.0.113.0/24"


@rule("admin:ListShares")
def list_shares(request: Request) -> list[Document]:
    authorize_admin(request)
    return [_share(request, name) for name in sorted(request.state.lake.shares)]


@rule("admin:CreateShare")
def create_share(request: Request) -> Document:
    authorize_admin(request)
    request.check(request["name"].lower() not in request.state.lake.shares, EXISTS)
    request.state.lake.shares[request["name"].lower()] = {}
    return _share(request, request["name"].lower())


@rule("admin:DeleteShare")
def delete_share(request: Request) -> Document:
    """Model the deletion of a share, and return the share's description as the predicted response.

    The share's recipients get no access to a later share with the same name.
    """
    authorize_admin(request)
    lake, shown = request.state.lake, _share(request, share := request["name"].lower())
    del lake.shares[share]
    for name, each in lake.recipients.items():
        lake.recipients[name] = each._replace(shares={it: was and it != share for it, was in each.shares.items()})
    return shown


@rule("admin:AddSharedTable", "admin:RemoveSharedTable")
def change_share(request: Request) -> Document:
    authorize_admin(request)
    shares, share, key = request.state.lake.shares, request["share"], (request["schema"], request["name"])
    request.check(share in shares, NOT_FOUND)
    shares[share] = tables = dict(shares.get(share, {}))
    if request["source"]:
        request.check(key not in tables, EXISTS)
        added = _source(request, request["source"], lasting_key(request)).added
        tables[key] = SharedTable({"history": False, **request.step.parameters}, added, request.step.caller)
    else:
        request.check(tables.pop(key, None), NOT_FOUND)
    return _share(request, share)


@rule("admin:ListRecipients")
def list_recipients(request: Request) -> list[Document]:
    authorize_admin(request)
    return [_recipient(*each) for each in sorted(request.state.lake.recipients.items())]


@rule("admin:CreateRecipient", "admin:UpdateRecipient", "admin:RotateRecipientToken")
def put_recipient(request: Request) -> Document:
    authorize_admin(request)
    lake, name, is_new = request.state.lake, request["name"], request.step.name == "CreateRecipient"
    request.check((name in lake.recipients) != is_new, EXISTS if is_new else NOT_FOUND)
    recipient = lake.recipients.get(name, Recipient())
    if request["shares"] is not None:
        request.check(set(request["shares"]) <= lake.shares.keys(), NOT_FOUND)
        recipient = recipient._replace(shares=dict.fromkeys(request["shares"], True))
    if request["networks"] is not None:
        request.check(set(request["networks"]) <= {ANYWHERE, ELSEWHERE}, INVALID)
        recipient = recipient._replace(networks=tuple(request["networks"]))
    lake.recipients[name] = recipient
    if request.step.name == "UpdateRecipient":
        return _recipient(name, recipient)
    grace, end = (request.state.day + math.ceil((request[each] or 0) / DAY_S) for each in ("grace_s", "lifetime_s"))
    earlier = {
        each: min(day, grace if each == [*recipient.tokens][-1] else request.state.day)
        for each, day in recipient.tokens.items()
        if each.name == "token"  # nobody has that of a lost response
    }
    lake.recipients[name] = recipient._replace(tokens=earlier | {(token := request.chosen("token")): end})
    return {"shareCredentialsVersion": 1, "endpoint": PRESENT, "bearerToken": token, "expirationTime": PRESENT}


@rule("admin:DeleteRecipient")
def delete_recipient(request: Request) -> Document:
    authorize_admin(request)
    return _recipient(
        request["name"], request.require(request.state.lake.recipients.pop(request["name"], None), NOT_FOUND)
    )


def _share(request: Request, name: str) -> Document:
    request.require(name in request.state.lake.shares, NOT_FOUND)
    return {"name": name, "tables": [each.shown for _, each in sorted(request.state.lake.shares[name].items())]}


def _recipient(name: str, recipient: Recipient) -> Document:
    return {"name": name, "shares": sorted(recipient.shares), "networks": recipient.networks, "expires_ms": PRESENT}


def _source(request: Request, source: str, provider: Caller) -> Entry:
    """Return the table behind a shared table, authorized with the current rights of the key that shared it."""
    table = Named(request, holder_of(request, provider, FORBIDDEN), source.partition(".")[2], "table")
    request.require(request.state.lake.warehouse, "404 NoSuchWarehouse")
    if source == DELTA_URL:
        request.require(table.effect(GET) == "Allow", FORBIDDEN)
        return DELTA_TABLE
    request.require(table.may("LoadTable"), DENIED)
    table.use_files("LoadTable", GET)
    return table.entry


# -- what recipients ask; of an error, only the status is compared


@rule("sharing:ListShares")
def list_granted(request: Request) -> list[Document]:
    return [{"name": name, "id": PRESENT} for name in _granted(request, request.step.parameters)]


@rule("sharing:GetShare", "sharing:ListSchemas", "sharing:ListTables", "sharing:ListAllTables")
def list_contents(request: Request) -> object:
    keys, share = sorted(_tables(request, request.step.parameters)), request.given("share")
    match request.step.name:
        case "GetShare":
            return {"share": {"name": request["share"], "id": PRESENT}}
        case "ListSchemas":
            return [{"name": schema, **share} for schema in dict(keys)]
        case "ListTables":
            keys = request.require([each for each in keys if each[0] == request["schema"]], NOT_FOUND)
    return [{"name": name, "schema": schema, "shareId": PRESENT, **share} for schema, name in keys]


@rule("sharing:GetVersion", "sharing:GetMetadata")
def get_metadata(request: Request) -> Document:
    table = _table(request, request.step.parameters)
    return {"version": table.tip.number, "columns": table.columns if request.step.name == "GetMetadata" else None}


@rule("sharing:Query", is_idempotent=True)
def query(request: Request) -> Document:
    """Predict the version and data files that a Delta Sharing query returns.

    The client reports only the URL of the file with the lowest row ids. The model records it for later reads.
    """
    table = _table(request, request.step.parameters)
    snapshot = table.tip if request["version"] is None else _version(request, table, request["version"])
    files, url = tuple(each for each in snapshot.files if min(each) < (request["below"] or 100)), request.chosen("url")
    if files:
        request.state.lake.urls[url] = FileUrl(
            request.given("token", "share", "schema", "name"), request.state.day, table.uuid, min(files, key=sorted)
        )
    return {"version": snapshot.number, "columns": PRESENT, "files": rows_of(files, COLUMNS), "url": files and url}


@rule("sharing:GetChanges")
def get_changes(request: Request) -> Document:
    table = _table(request, request.step.parameters)
    first = _version(request, table, request["startingVersion"]).number
    files = tuple(each.files[-1] for each in table.snapshots if each.number >= first and each.operation == "append")
    return {"version": first, "columns": table.columns, "files": rows_of(files, COLUMNS), "url": files and PRESENT}


@rule("sharing:GetFile")
def get_file(request: Request) -> Unordered:
    url = request.require(request.state.lake.urls.get(request["url"]), FORBIDDEN)
    request.require(url.day == request.state.day, FORBIDDEN)
    if url.has_retired_key:
        request.may_fail(FORBIDDEN)  # once that key is removed
    request.require((table := _table(request, url.query)).uuid == url.uuid, FORBIDDEN)
    if not any(url.rows in each.files for each in table.snapshots):
        request.may_fail(NOT_FOUND)  # it is an orphan
    return rows_of((url.rows,), COLUMNS)


def _granted(request: Request, asked: Document) -> list[str]:
    valid = (
        it for it in request.state.lake.recipients.values() if it.tokens.get(asked["token"], 0) > request.state.day
    )
    recipient = request.require(next(valid, None), "401")
    request.require(ANYWHERE in recipient.networks or not recipient.networks, FORBIDDEN)
    return sorted(name for name, exists in recipient.shares.items() if exists)


def _tables(request: Request, asked: Document) -> Mapping[tuple[str, str], SharedTable]:
    request.require(asked["share"] in _granted(request, asked), NOT_FOUND)
    return request.state.lake.shares[asked["share"]]


def _table(request: Request, asked: Document) -> Entry:
    shared = request.require(_tables(request, asked).get((asked["schema"], asked["name"])), NOT_FOUND)
    request.require(shared.shown["history"] or not request.given("version", "startingVersion"), FORBIDDEN)
    table = _source(request, shared.shown["source"], shared.provider)
    request.require(table.added == shared.added, FORBIDDEN)
    return table


def _version(request: Request, table: Entry, number: int) -> Snapshot:
    """Return the table's snapshot with this version number, or end the rule with BadRequest.

    Version 0 is the empty table, and expires together with the first snapshot.
    """
    kept = (Snapshot(), *table.snapshots) if len(table.snapshots) == table.tip.number else table.snapshots
    return request.require(next((each for each in kept if each.number == number), None), BAD_REQUEST)


def read_back(state: State) -> Iterator[Step]:
    """Yield reads of all shares and recipients, and a request with each recipient's tokens."""
    if "sharing" in state.features:
        yield from map(read, ("admin:ListShares", "admin:ListRecipients"))
    for recipient in state.lake.recipients.values():
        yield from (read("sharing:ListShares", token=each) for each in recipient.tokens)
