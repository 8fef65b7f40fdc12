"""Random parameters for the Iceberg catalog and Delta Sharing."""

from collections.abc import Callable
from itertools import takewhile
from typing import Any, Final

from tracegen.amberio.model.lakehouse import (
    COLUMNS,
    DELTA_URL,
    OWNER,
    ROW_FILTERS,
    WAREHOUSE,
    WAREHOUSE_URL,
    Entry,
    kind_of,
)
from tracegen.amberio.model.rules.catalog import ACTIONS, ICEBERG_ARN, ROLES
from tracegen.amberio.model.rules.iceberg import REBASES, SNAPSHOTS_KEPT
from tracegen.amberio.model.rules.sharing import ANYWHERE, ELSEWHERE
from tracegen.amberio.model.steps import ACCOUNTS, Document
from tracegen.amberio.sequences.draws.access import principal
from tracegen.amberio.sequences.draws.draw import Draw, draws, without_none

NAMESPACES: Final = ("sales", "sales", "sales.eu", "web.logs é")
MEMBERS: Final = ("orders", "items", "a b+c")
GUEST: Final = ACCOUNTS[1]
PROPERTIES: Final = (
    *({REBASES: "true"}, {REBASES: "true", "team": "é"}, {REBASES: "false"}, {"team": "a"}, {SNAPSHOTS_KEPT: "2"}),
    *({"gc.enabled": "false"}, {"write.metadata.compression-codec": "gzip"}),
    {"write.metadata.delete-after-commit.enabled": "true", "write.metadata.previous-versions-max": "1"},
)
HALF_DAY_S: Final = 43_200
PLANS: Final = (
    *({"compact-below-bytes": 1_000_000}, {"compact-below-bytes": 100_000}, {"orphans-after-s": 0}),
    *({"expire-after-s": 0, "keep-snapshots": kept} for kept in (0, 2)),
)
_Parameters = Callable[[Draw], Document]


def _set_up(draw: Draw, operation: str) -> None:
    """Request, through `Draw.needs`, the missing setup steps that must precede an operation, such as CreateTable."""
    lake, entries = draw.state.lake, draw.state.lake.entries.values()
    has_roles, is_of_catalog = any(each.roles for each in entries), operation.startswith("iceberg:")
    needed = {
        "operator:CreateWarehouse": lake.warehouse,
        "iceberg:CreateNamespace": len(entries) > 1,
        "iceberg:CreateTable": sum(each.kind == "table" for each in entries) > (operation.endswith("Transaction")),
        "iceberg:AppendRows": any(each.snapshots for each in entries),
        "iceberg:CreateView": any(each.sql for each in entries) or not operation.endswith("View"),
        "iceberg:DropTable": lake.dropped or operation != "iceberg:RegisterTable",
        "iceberg:DropView": lake.dropped or operation != "iceberg:RegisterView",
        "iceberg:PutRoleBinding": has_roles or not any(each.filters for each in entries),
        "iceberg:PutStorageKey": lake.storage_key or not has_roles or draw.maybe(),
        "admin:CreateShare": is_of_catalog or lake.shares,
        "admin:AddSharedTable": is_of_catalog or any(lake.shares.values()),
        "admin:CreateRecipient": is_of_catalog or lake.recipients,
    }
    for earlier in takewhile(operation.__ne__, needed):
        draw.needs(needed[earlier], earlier)


draws("operator:CreateWarehouse", feature="tables")(lambda draw: {})


def _name(draw: Draw, kind: str, share: float = 0.9) -> str:
    others = NAMESPACES if kind == "namespace" else (f"{_name(draw, 'namespace')}.{draw.pick(*MEMBERS)}",)
    there = (name for name, each in draw.state.lake.entries.items() if name and each.kind == kind)
    return str(draw.existing(there, *others, share=share))


def _level(draw: Draw) -> Document:
    name = draw.existing(draw.state.lake.entries, *NAMESPACES)
    return {"name": name, "kind": draw.state.lake.entries.get(name, Entry()).kind}


def _properties(draw: Draw) -> dict[str, Any]:
    return without_none(
        properties=draw.sometimes(*PROPERTIES, share=0.6), removals=draw.sometimes(["team", "gc.enabled"])
    )


def _new(draw: Draw, kind: str = "table") -> dict[str, Any]:
    return {"name": _name(draw, kind, 0), "properties": draw.sometimes(*PROPERTIES, share=0.6)}


def _change(draw: Draw, kind: str = "table", appends: bool = True) -> Document:
    """Draw a commit to a table or view. It is sometimes based on an earlier snapshot, or has a wrong UUID."""
    entry = draw.state.lake.entries.get(name := _name(draw, kind), Entry())
    change = {"name": name, "uuid": entry.uuid if entry.uuid and draw.maybe(0.93) else "0" * 32}
    if kind == "view":
        return change | _properties(draw) | {"sql": f"SELECT {draw.pick(1, 2, 3)}"}
    if appends:
        return change | {
            "rows": tuple(draw.some(range(100))),
            "after": max(entry.tip.number - draw.pick(0, 0, 0, 1, 2), 0),
        }
    columns = draw.sometimes(COLUMNS, (*COLUMNS, *draw.some(("price", "notes", "labels"))), share=0.7)
    return change | _properties(draw) | without_none(columns=columns)


def _register(draw: Draw) -> Document:
    live = [each.uuid for each in draw.state.lake.entries.values()]
    files = [each.metadata_file for each in draw.state.lake.dropped.values() if each.uuid not in live]
    return {"name": _name(draw, "table", 0), "file": draw.existing(files, f"{WAREHOUSE_URL}/none.json")}


def _policy(draw: Draw) -> Document:
    statement = without_none(
        Effect=draw.pick("Allow", "Allow", "Deny"),
        Principal=principal(draw),
        Action=[f"iceberg:{each}" for each in draw.some(("*", "Load*", "*Table", "Update*", "Drop*", "List*", "Put*"))],
        Resource=draw.pick("*", "*", f"{ICEBERG_ARN}/sales/*", f"{ICEBERG_ARN}/*/orders"),
        Condition=draw.sometimes({"StringEquals": {"aws:ResourceTag/class": "public"}}),
    )
    return {**_level(draw), "body": {"policy": draw.sometimes({"Statement": [statement]}, share=0.85)}}


def _binding(draw: Draw) -> Document:
    principals = draw.pick([GUEST], [GUEST], list(ACCOUNTS), [])
    return {**_level(draw), "body": {"role": draw.existing(ROLES, "Nobody"), "principals": principals}}


def _filter(draw: Draw) -> Document:
    hidden, rows = draw.pick([], ["region"], ["region"], ["price"]), draw.existing(ROW_FILTERS, "id <", "size = 1")
    return {"body": {"principals": draw.pick([GUEST], list(ACCOUNTS)), "excluded-columns": hidden, "row-filter": rows}}


def _filter_id(draw: Draw) -> Document:
    there = ({"name": name, "id": it["id"]} for name, each in draw.state.lake.entries.items() for it in each.filters)
    return draw.existing(there, {"id": "0"})


def _catalog(names: str, weight: float, more: _Parameters = lambda draw: {}) -> None:
    """Register the draws of the catalog operations in `names`, which by default address an existing entry."""
    for name in names.split():

        @draws(f"iceberg:{name}", weight=weight, feature="tables")
        def parameters(draw: Draw, name: str = name) -> Document:
            _set_up(draw, f"iceberg:{name}")
            draw.account = GUEST if draw.maybe(0.5 if draw.state.lake.storage_key else 0.05) else OWNER
            via = "" if name in ("PutStorageKey", "PutSchedule") else draw.pick("", "", "", "sigv4", "oauth")
            return {"name": _name(draw, kind_of(name, {})), "via": via, **more(draw)}


_catalog("LoadNamespace DropNamespace ListTables ListViews GetNamespaceQuota GetNamespacePrefix LoadView", 0.4)
_catalog("ReportMetrics CancelPlanning GetMaintenance DeleteSchedule ListDataFilters Head", 0.2)
_catalog("GetConfig PutStorageKey DeleteStorageKey", 0.2, lambda draw: {"name": None})
_catalog("GetTags GetEffectivePolicy", 0.3, _level)
_catalog("ListNamespaces", 0.5, lambda draw: {"name": draw.pick("", "sales", "web")})
_catalog("CreateNamespace", 0.8, lambda draw: _new(draw, "namespace"))
_catalog("UpdateNamespace", 0.4, _properties)
_catalog("CreateTable CreateStagedTable", 0.7, _new)
_catalog("CreateView", 0.3, lambda draw: _new(draw) | {"sql": "SELECT 1"})
_catalog("RegisterTable RegisterView", 0.5, _register)
_catalog("RenameTable RenameView", 0.7, lambda draw: {"to": _name(draw, "table", 0)})
_catalog("DropTable DropView", 0.4, lambda draw: {"purge": draw.sometimes(True)})
_catalog("AppendRows", 4, _change)
_catalog("UpdateTable", 1, lambda draw: _change(draw, appends=False))
_catalog("UpdateView", 0.5, lambda draw: _change(draw, "view"))
_catalog("CommitTransaction", 1.5, lambda draw: {"name": None, "changes": [_change(draw), _change(draw)]})
_catalog("LoadTable", 3, lambda draw: {"access": draw.pick(None, "vended-credentials", "remote-signing")})
_catalog("ReadScanPlan", 1, lambda draw: {"below": draw.pick(20, 50, 100)})
_catalog("MaintainTable", 3, lambda draw: {"body": draw.pick(*PLANS)})
_catalog("PutSchedule", 0.3, lambda draw: {"body": {"every-s": 1, "orphans-after-s": HALF_DAY_S}})
_catalog("PutPolicy", 0.7, _policy)
_catalog("PutRoleBinding", 1, _binding)
_catalog("PutTags", 0.4, lambda draw: {**_level(draw), "body": {"tags": {"class": draw.pick("public", "secret")}}})
_catalog("PutNamespaceQuota", 0.3, lambda draw: {"body": {"max-tables": draw.pick(None, 2, 3)}})
_catalog("PutNamespacePrefix", 0.3, lambda draw: {"body": {"required-location-prefix": f"{WAREHOUSE_URL}/secret"}})
_catalog("SimulatePolicy", 0.4, lambda draw: {"principal": draw.pick(*ACCOUNTS), "action": draw.pick(*ACTIONS, "Fly")})
_catalog("CreateDataFilter", 1, _filter)
_catalog("DeleteDataFilter", 0.4, _filter_id)


# -- sharing


def _shared(draw: Draw, share: float = 0.9) -> dict[str, Any]:
    name = draw.existing(draw.state.lake.shares, "partners")
    schema, table = draw.existing(draw.state.lake.shares.get(name, ()), ("a", "x"), ("a", "y"), ("b", "x"), share=share)
    return {"share": name, "schema": schema, "name": table}


def _to_share(draw: Draw) -> Document:
    source = DELTA_URL if draw.maybe(0.3) else f"{WAREHOUSE}.{_name(draw, 'table')}"
    return _shared(draw, 0) | {"source": source, "history": draw.maybe(0.7)}


def _recipient(draw: Draw, *fields: str) -> Document:
    """Draw a recipient's name and the given parameters. Tokens expire in mid-day, a time that no run reaches."""
    drawn = {
        "shares": draw.existing([list(draw.state.lake.shares)], None, [], ["public"]),
        "networks": draw.sometimes([], [ANYWHERE, ELSEWHERE], [ELSEWHERE], ["nowhere"]),
        "lifetime_s": draw.pick(1, 5, 99, 99, 99, 99) * HALF_DAY_S,
        "grace_s": draw.sometimes(HALF_DAY_S, 5 * HALF_DAY_S, share=0.6),
    }
    return {"name": draw.pick("acme", "initech"), **{each: drawn[each] for each in fields}}


def _question(draw: Draw, *fields: str) -> Document:
    token = draw.existing((it for each in draw.state.lake.recipients.values() for it in each.tokens), "acme.0")
    drawn = {
        "version": draw.sometimes(0, 1, 2, 3),
        "startingVersion": draw.pick(0, 1, 2, 3),
        "below": draw.sometimes(20, 50),
        "limitHint": draw.sometimes(1000),
        "format": draw.sometimes("delta"),
        **dict.fromkeys(("maxFiles", "maxResults"), draw.sometimes(1)),
    }
    return {"token": token, **_shared(draw), **{each: drawn[each] for each in fields}}


def _sharing(api: str, names: str, weight: float, parameters: _Parameters) -> None:
    for name in names.split():

        @draws(f"{api}:{name}", weight=weight, feature="sharing")
        def after_set_up(draw: Draw, name: str = name) -> Document:
            _set_up(draw, f"{api}:{name}")
            return parameters(draw)


_sharing("admin", "ListShares ListRecipients", 0.6, lambda draw: {})
_sharing("admin", "CreateShare DeleteShare", 0.6, lambda draw: {"name": draw.pick("partners", "Partners", "public")})
_sharing("admin", "AddSharedTable", 1, _to_share)
_sharing("admin", "RemoveSharedTable", 0.6, _shared)
_sharing("admin", "CreateRecipient", 0.6, lambda draw: _recipient(draw, "shares", "networks", "lifetime_s"))
_sharing("admin", "UpdateRecipient", 1, lambda draw: _recipient(draw, "shares", "networks"))
_sharing("admin", "RotateRecipientToken", 1, lambda draw: _recipient(draw, "lifetime_s", "grace_s"))
_sharing("admin", "DeleteRecipient", 0.6, _recipient)
_sharing("sharing", "ListShares ListSchemas ListTables ListAllTables", 0.4, lambda draw: _question(draw, "maxResults"))
_sharing("sharing", "GetShare GetVersion GetMetadata", 0.4, _question)
_sharing("sharing", "Query", 4, lambda draw: _question(draw, "version", "below", "limitHint", "format", "maxFiles"))
_sharing("sharing", "GetChanges", 2, lambda draw: _question(draw, "startingVersion", "format", "maxFiles"))
_sharing(
    "sharing",
    "GetFile",
    1.5,
    lambda draw: {"url": draw.existing(draw.state.lake.urls, "/delta-sharing/v1/shares/a/schemas/a/tables/a/files/a")},
)
