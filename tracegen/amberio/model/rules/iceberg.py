"""The model's rules for namespaces, tables and views (docs/use/tables.md, and Iceberg's REST specification).

The client reduces a table's metadata to the fields of `_shown`, and replaces each data file by its rows.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any, Final

from tracegen.amberio.model.lakehouse import OWNER, ROW_FILTERS, WAREHOUSE, WAREHOUSE_URL, Entry, Snapshot, row
from tracegen.amberio.model.patterns import ANY, PRESENT, Including, Unordered
from tracegen.amberio.model.request import NOT_FOUND, Request, read, rule
from tracegen.amberio.model.rules.catalog import BAD_REQUEST, FORBIDDEN, Named, named
from tracegen.amberio.model.state import Bucket, State
from tracegen.amberio.model.steps import Document, Step

EXISTS: Final = "409 AlreadyExists"
CONFLICT: Final = "409 CommitFailed"
REBASES: Final = "commit.rebase-appends"
SNAPSHOTS_KEPT: Final = "history.expire.min-snapshots-to-keep"
GET, PUT, DELETE = "s3:GetObject", "s3:PutObject", "s3:DeleteObject"


@rule("operator:CreateWarehouse")
def create_warehouse(request: Request) -> None:
    request.require(not request.state.lake.warehouse, EXISTS)
    request.state.lake.warehouse = Bucket(WAREHOUSE, OWNER, request.now())


@rule("iceberg:GetConfig")
def get_config(request: Request) -> Including:
    named(request)
    return Including({"overrides": {"prefix": WAREHOUSE}, "endpoints": PRESENT})


# -- namespaces


@rule("iceberg:CreateNamespace", is_idempotent=True)
def create_namespace(request: Request) -> Document:
    name, entries = named(request).authorized("CreateNamespace").name, request.state.lake.entries
    request.check(name not in entries, EXISTS)
    entries[name] = Entry(properties=request["properties"] or {})
    return {"namespace": name.split("."), **request.given("properties")}


@rule("iceberg:LoadNamespace")
def load_namespace(request: Request) -> Document:
    return {"namespace": request["name"].split("."), "properties": named(request).authorized("Load{}").entry.properties}


@rule("iceberg:UpdateNamespace")
def update_namespace(request: Request) -> Document:
    updates, removals = request["properties"] or {}, set(request["removals"] or ())
    request.check(removals.isdisjoint(updates), "422 UnprocessableEntity")
    old = (namespace := named(request).authorized("UpdateNamespace")).entry.properties
    namespace.change(properties=_properties(old, request.step.parameters))
    return {"updated": [*updates], "removed": sorted(removals & {*old}), "missing": sorted(removals - {*old})}


@rule("iceberg:DropNamespace")
def drop_namespace(request: Request) -> None:
    namespace, entries = named(request).authorized("DropNamespace"), request.state.lake.entries
    is_empty = not any(name.startswith(f"{namespace.name}.") for name in entries)
    request.check(namespace.entry and is_empty, "409 NamespaceNotEmpty")
    del entries[namespace.name]


@rule("iceberg:ListNamespaces")
def list_namespaces(request: Request) -> list[str]:
    """Predict the sorted children of a namespace, including any that exist only as the parent of another."""
    parent = named(request).authorized("ListNamespaces")
    start = parent.name and f"{parent.name}."
    names = [name for name, each in request.state.lake.entries.items() if name and each.kind == "namespace"]
    children = {start + name.removeprefix(start).partition(".")[0] for name in names if name.startswith(start)}
    _ = children or parent.entry
    return sorted(children)


@rule("iceberg:ListTables", "iceberg:ListViews")
def list_members(request: Request) -> list[str]:
    _ = (namespace := named(request).authorized(request.step.name)).entry
    return [name for name, each in namespace.members.items() if each.kind.title() in request.step.name]


@rule("iceberg:Head")
def exists(request: Request) -> None:
    _ = named(request).authorized("Load{}").entry


# -- names of tables and views


@rule("iceberg:CreateStagedTable")
@rule("iceberg:CreateTable", "iceberg:CreateView")
def create(request: Request) -> Document:
    new, unique = named(request).authorized("Create{}"), request.chosen("uuid")
    if new.effect(PUT) != "Allow" and (new.name in request.state.lake.entries or not request.state.lake.storage_key):
        request.may_fail(FORBIDDEN)
    _check_properties(request, request["properties"] or {})
    _add(
        new, Entry(new.kind, uuid=unique, added=unique, directory=_directory(new), **request.given("properties", "sql"))
    )
    new.use_files("Create{}", PUT)
    return _written(new)


@rule("iceberg:RegisterTable", "iceberg:RegisterView")
def register(request: Request) -> Document:
    new = named(request).authorized("Create{}")
    request.check(new.effect(GET) == "Allow", FORBIDDEN)
    if not new.is_owner and isinstance(request["file"], str):
        request.fail(FORBIDDEN)
    old = next((each for each in request.state.lake.dropped.values() if each.metadata_file == request["file"]), None)
    old = request.require(old, NOT_FOUND)
    request.check(new.is_owner or old.directory.startswith(f"{_directory(new.parent)}/"), FORBIDDEN)
    request.check(old.kind == new.kind, BAD_REQUEST)
    _add(new, replace(old, added=request.chosen("added"), may_be_lent=new.is_owner, settings={}, roles={}, filters=()))
    return _shown(old)


@rule("iceberg:RenameTable", "iceberg:RenameView")
def rename(request: Request) -> None:
    source, entries = named(request).authorized("Load{}", "Rename{}"), request.state.lake.entries
    taken = entries.pop(request["to"], None)  # its policies do not count
    target = named(request, request["to"]).authorized("Create{}")
    request.check(not taken, EXISTS)
    if source.has_denials and not source.is_owner:
        request.may_fail(FORBIDDEN)  # if one of them would end
    if source.parent.name != target.parent.name:
        _add(target, source.entry)
    entries[target.name] = source.entry
    del entries[source.name]


@rule("iceberg:DropTable", "iceberg:DropView")
def drop(request: Request) -> None:
    member, lake = named(request).authorized("Drop{}"), request.state.lake
    lake.dropped[member.entry.uuid] = member.entry
    if request["purge"]:
        member.use_files("Drop{}", GET, DELETE)
        request.check(lake.dropped.pop(member.entry.uuid).properties.get("gc.enabled") != "false", BAD_REQUEST)
    del lake.entries[member.name]


def _add(new: Named, entry: Entry) -> None:
    request, entries = new.request, new.request.state.lake.entries
    request.check(new.name not in entries, EXISTS)
    request.check(all(map(entry.directory.startswith, _prefixes(new))), BAD_REQUEST)
    quota = new.parent.entry.settings.get("quota", {}).get("max-tables")
    request.check(quota is None or len(new.parent.members) < quota, FORBIDDEN)
    entries[new.name] = entry


def _prefixes(level: Named) -> list[str]:
    return level.inherited("encryption-policy", "required-location-prefix")


def _directory(level: Named) -> str:
    return "/".join([max(_prefixes(level), default=WAREHOUSE_URL), *level.name.split(".")])


# -- commits


@rule("iceberg:AppendRows", "iceberg:UpdateTable", "iceberg:UpdateView", is_idempotent=True)
def update(request: Request) -> object:
    """Model a commit to an Iceberg table or view, and return the predicted metadata.

    In a concurrent step, the metadata file and snapshots are not predicted exactly. A retry returns the table as it is
    by then, perhaps with the snapshots of the other steps.
    """
    shown = dict(_commit(member := named(request), request.step.parameters))
    deletes = member.entry.properties.get("write.metadata.delete-after-commit.enabled") == "true" and member.is_owner
    shown["obsolete-files"] = [] if deletes and not request.step.is_concurrent else ANY
    return {**shown, "file": PRESENT, "snapshots": PRESENT} if request.step.is_concurrent else shown


@rule("iceberg:CommitTransaction", is_idempotent=True)
def commit_transaction(request: Request) -> None:
    request.check(len({each["name"] for each in request["changes"]}) == len(request["changes"]), BAD_REQUEST)
    tables = [named(request, each["name"]).authorized("UpdateTable") for each in request["changes"]]
    for table, change in zip(tables, request["changes"], strict=True):
        _commit(table, change)


def _commit(member: Named, change: Document) -> Document:
    """Apply one change to a table or view, and return the predicted metadata.

    The commit fails unless the change's `uuid` matches. A change with `rows` also requires that the newest snapshot has
    the number `after`, unless the table rebases appends.
    """
    member.authorized("Update{}").use_files("Load{}", GET)
    request, old = member.request, member.entry
    request.check(change["uuid"] == old.uuid, CONFLICT)
    if "rows" in change:
        rebases = [each.properties[REBASES] for each in member.levels if REBASES in each.properties][-1:] == ["true"]
        has_history = max(change["after"], 1) in (each.number for each in old.snapshots)
        request.check(change["after"] == old.tip.number or (rebases and has_history), CONFLICT)
        _add_snapshot(member, "append", *old.tip.files, change["rows"])
    _check_properties(request, properties := _properties(old.properties, change))
    member.use_files("Update{}", PUT)
    member.change(properties=properties, columns=change.get("columns", old.columns), sql=change.get("sql", old.sql))
    return _written(member)


@rule("iceberg:MaintainTable")
def maintain(request: Request) -> Document:
    """Model the maintenance of an Iceberg table, and return the predicted counts.

    Each request does one task: it removes orphaned files, expires snapshots, or compacts files. No task changes the
    table's rows.
    """
    table, plan = named(request).authorized("MaintainTable", "LoadTable"), request["body"]
    table.use_files("MaintainTable")
    table.use_files("LoadTable", GET)
    old, count = table.entry, 0
    if "compact-below-bytes" not in plan or old.tip.files[1:]:
        request.check(old.properties.get("gc.enabled") != "false", BAD_REQUEST)
    if "orphans-after-s" in plan:
        table.use_files("MaintainTable", GET, DELETE)
        return {"removed-orphans": PRESENT}
    if "keep-snapshots" in plan:
        kept = max(plan["keep-snapshots"], int(old.properties.get(SNAPSHOTS_KEPT, 1)))
        table.change(snapshots=old.snapshots[-kept:])
        count = len(old.snapshots[:-kept])
    elif old.tip.files[1:]:
        table.use_files("MaintainTable", GET, PUT)
        _add_snapshot(table, "replace", sum(old.tip.files, ()))
        count = len(old.tip.files)
    if count:
        table.use_files("UpdateTable", PUT)
        _written(table)
    return {"expired-snapshots" if "keep-snapshots" in plan else "compacted-files": count}


def _add_snapshot(table: Named, operation: str, *files: tuple[int, ...]) -> None:
    table.change(snapshots=(*table.entry.snapshots, Snapshot(table.entry.tip.number + 1, operation, files)))


def _properties(old: Document, change: Document) -> Document:
    new = {**old, **change.get("properties", {})}
    return {name: value for name, value in new.items() if name not in change.get("removals", ())}


def _check_properties(request: Request, properties: Document) -> None:
    request.check(properties.get("write.metadata.compression-codec", "none") == "none", BAD_REQUEST)


def _written(member: Named) -> Document:
    member.change(metadata_file=member.request.chosen(f"metadata of {member.name}"))
    return _shown(member.entry)


# -- reads


@rule("iceberg:LoadTable", "iceberg:LoadView")
def load(request: Request) -> Document:
    """Predict the metadata and rows that the caller sees when it loads an Iceberg table or view.

    If the step has the parameter `access`, the client reads with the access that the catalog delegates. It also tries
    that access on a file of another table, which must fail.
    """
    entry = _visible(member := named(request))
    shown = _shown(entry) | {"files": rows_of(entry.tip.files, entry.columns).items}  # in the order of commits
    if request["access"]:
        may_write = member.may("UpdateTable") and (member.effect(PUT) == "Allow" or ANY)
        shown |= {"may-write": may_write, "may-read-outside": False}
    return shown | ({"directory": PRESENT, "file": PRESENT} if member.filters else {})


@rule("iceberg:ReadScanPlan")
def plan_scan(request: Request) -> Unordered:
    entry = _visible(named(request))
    return rows_of(tuple(each for each in entry.tip.files if min(each) < request["below"]), entry.columns)


@rule("iceberg:ReportMetrics", "iceberg:CancelPlanning")
def notify(request: Request) -> None:
    named(request).authorized("LoadTable")


@rule("iceberg:GetMaintenance")
def get_maintenance(request: Request) -> Including:
    (table := named(request)).use_files("LoadTable", GET)
    request.require(not table.filters, FORBIDDEN)
    schedule = table.entry.settings.get("maintenance")
    return Including({"snapshots": len(table.entry.snapshots), "schedule": schedule and PRESENT})


def rows_of(files: tuple[tuple[int, ...], ...], columns: tuple[str, ...]) -> Unordered:
    """Return a pattern for data files in any order, each as its sorted rows. `files` has the row ids of each file."""
    return Unordered([[row(each, columns) for each in sorted(file)] for file in files])


def _visible(member: Named) -> Entry:
    """Authorize a read, and return the table, or a filtered copy without history if data filters apply."""
    is_lent, entry, filters = member.use_files("Load{}", GET), member.entry, member.filters
    if not filters:
        return entry
    member.request.require(is_lent, FORBIDDEN)
    if member.effect(PUT) == "Deny":
        member.request.may_fail(FORBIDDEN)  # unless another reader has had the copy made
    columns = tuple(name for name in entry.columns if all(name in each["columns"] for each in filters))
    rows = [
        id_ for file in entry.tip.files for id_ in file if all(id_ in ROW_FILTERS[it["row-filter"]] for it in filters)
    ]
    return Entry(uuid=entry.uuid, columns=columns, snapshots=(Snapshot(1, "append", (tuple(rows),) if rows else ()),))


def _shown(entry: Entry) -> dict[str, Any]:
    shown = {name: getattr(entry, name) for name in ("uuid", "directory", "properties", "columns", "sql")}
    return shown | {"file": entry.metadata_file, "snapshots": [each[:2] for each in entry.snapshots]}


def read_back(state: State) -> Iterator[Step]:
    """Yield reads of every namespace, table and view in the catalog, including rows, filters and policies."""
    for name, entry in state.lake.entries.items() if state.lake.warehouse else ():
        yield read(f"iceberg:Load{entry.kind.title()}" if name else "iceberg:ListNamespaces", name=name)
        if name and entry.kind == "namespace":
            yield read("iceberg:ListTables", name=name)
        if entry.filters:
            yield read("iceberg:ListDataFilters", name=name)
        if entry.roles or entry.settings or not name:
            yield read("iceberg:GetEffectivePolicy", name=name, kind=entry.kind)
