"""Our extensions to the specification: policies, roles, tags, quotas, encryption prefixes and data filters.

The operations that maintain a table, now or on a schedule, are here too.
"""

import dataclasses
from collections.abc import Callable
from functools import partial
from typing import Annotated, Any, Final

import msgspec
from msgspec.structs import replace

from impl.access.credentials import Identity
from impl.access.iam import principals
from impl.access.iam.bindings import bind
from impl.access.iam.records import Role, User
from impl.access.names import account_id, normalised
from impl.access.principal import Bindings
from impl.api.http.exchange import Response, json_response
from impl.base.text import parse_json
from impl.components.lakehouse.catalog import policies
from impl.components.lakehouse.catalog.compaction import (
    ACTION,
    maintain,
    summary_of,
)
from impl.components.lakehouse.catalog.entries import (
    CatalogEntry,
    Count,
    DataFilter,
    Document,
    EntryKind,
    MaintenancePlan,
    MaintenanceSchedule,
    Name,
    checked,
)
from impl.components.lakehouse.catalog.errors import CatalogError, Forbidden, NoSuchFile
from impl.components.lakehouse.catalog.files import JobFiles, key_of
from impl.components.lakehouse.catalog.filters import unknown_principals
from impl.components.lakehouse.catalog.formats import jobs
from impl.components.lakehouse.catalog.formats.tables import refusing
from impl.components.lakehouse.catalog.resources import Resource
from impl.components.lakehouse.catalog.restrictions import leftovers, lift, restrict
from impl.components.lakehouse.catalog.store import Transaction
from impl.components.lakehouse.iceberg.operations.call import NAMESPACE, NO_CONTENT, TABLE, VIEW, IcebergCall, operation

FILTERS_MAX: Final = 50
PRINCIPALS_MAX: Final = 100
"""The maximum number of principals in one data filter. Each may be looked up whenever the table is loaded."""
_Short = Annotated[str, msgspec.Meta(max_length=256)]


class _Policy(Document, frozen=True):
    policy: str | dict[str, Any] | None


class _Binding(Document, frozen=True):
    role: str
    principals: tuple[str, ...]


class _Tags(Document, frozen=True):
    tags: Annotated[dict[_Short, _Short], msgspec.Meta(max_length=50)]


class _Quota(Document, frozen=True):
    max_tables: Count | None


class _Encryption(Document, frozen=True):
    required_location_prefix: str | None


class _Filter(Document, frozen=True):
    principals: Annotated[tuple[str, ...], msgspec.Meta(max_length=PRINCIPALS_MAX)]
    allowed_columns: tuple[str, ...] | None = None
    excluded_columns: tuple[str, ...] = ()
    row_filter: Annotated[str, msgspec.Meta(max_length=2000)] = ""


class _Question(Document, frozen=True):
    principal: Annotated[str, msgspec.Meta(max_length=2048)]
    action: str
    namespace: Name = ()
    table: str | None = None


def _everywhere(ending: str) -> list[str]:
    return [f"{level}/{ending}" for level in ("/catalog", NAMESPACE, TABLE, VIEW)]


@operation("PUT", *_everywhere("policy"))
async def put_policy(call: IcebergCall) -> Response:
    """Replace the policy of a warehouse, namespace, table or view. A null policy removes it. Roles are kept."""
    resource, policy = await (await call.resource()).require_to_grant("PutPolicy"), call.body(_Policy).policy
    with refusing("The policy is not valid"):
        parse_json(call.content.decode())  # Decoding the body has kept only the last of two equal keys.
    text = "" if policy is None else policy if isinstance(policy, str) else msgspec.json.encode(policy).decode()
    bindings = {"": () if policy is None else await _bindings(call, text)}
    await call.edit(
        resource, "PutPolicy", lambda entry: replace(entry, policy=text, bindings=entry.bindings | bindings)
    )
    return NO_CONTENT


@operation("PUT", *_everywhere("role-binding"))
async def put_role_binding(call: IcebergCall) -> Response:
    """Replace the principals of one role on a warehouse, namespace, table or view. Policy and other roles are kept."""
    resource, asked = await (await call.resource()).require_to_grant("PutPolicy"), call.body(_Binding)
    if asked.role not in policies.ROLES:
        raise CatalogError(f"there is no role {asked.role[:50]!r}; use one of {', '.join(policies.ROLES)}")
    bindings = await _bindings(call, policies.of_role(asked.role, asked.principals)) if asked.principals else ()

    def bound(entry: CatalogEntry) -> CatalogEntry:
        entry = replace(entry, bindings=entry.bindings | {asked.role: bindings})
        return replace(entry, roles={k: v for k, v in (entry.roles | {asked.role: asked.principals}).items() if v})

    await call.edit(resource, "PutPolicy", bound)
    return NO_CONTENT


@operation("GET", *_everywhere("effective-policy"))
async def get_effective_policy(call: IcebergCall) -> Response:
    """Respond with all policies that apply to the resource in the URL, inherited ones first, and with its roles."""
    resource = (await call.resource()).require("GetPolicy")
    applying = policies.documents(resource.name, resource.levels)
    found = [{"level": level, "policy": msgspec.Raw(document.encode())} for level, document, _ in applying]
    lends = resource.levels[0].storage_key is not None
    return json_response(200, {"policies": found, "roles": resource.entry.roles, "has-storage-key": lends})


@operation("POST", "/simulate-policy")
async def simulate_policy(call: IcebergCall) -> Response:
    """Respond with whether a given principal would be allowed an action, and why.

    The simulated request has the properties of the caller's request, such as its source address.
    """
    (await call.resource()).require("GetPolicy")
    asked = call.body(_Question)
    if (action := asked.action.removeprefix("iceberg:")) not in policies.S3_ACTION:
        raise CatalogError(f"there is no action {action[:50]!r}; use one of {', '.join(policies.S3_ACTION)}")
    kind: EntryKind = "table" if asked.table else "namespace"
    name = (*asked.namespace, asked.table) if asked.table else asked.namespace
    other = dataclasses.replace(call.warehouse, identity=await _identity(call, normalised(asked.principal)))
    resource = await Resource.find(other, kind, name and checked(name))
    verdict, filters = resource.decide(action), [each.id for each in resource.filters]
    return json_response(200, {"decision": verdict.outcome, "reason": verdict.reason, "data-filters": filters})


@operation("PUT", "/catalog/storage-key")
async def put_storage_key(call: IcebergCall) -> Response:
    """Make the signing key the warehouse's storage key, whose file access the catalog lends to authorized callers.

    Raises Forbidden unless the key belongs to the bucket's owner.
    """
    if not call.warehouse.is_owner:
        raise Forbidden("only the account that owns the bucket can set the storage key")
    key = await call.catalog.reference_to(call.warehouse.identity)
    await call.edit(await call.resource(), "PutPolicy", lambda entry: replace(entry, storage_key=key))
    return NO_CONTENT


@operation("DELETE", "/catalog/storage-key")
async def delete_storage_key(call: IcebergCall) -> Response:
    """Remove the warehouse's storage key, so that callers need their own S3 rights to the files of tables."""
    await call.edit(await call.resource(), "PutPolicy", lambda entry: replace(entry, storage_key=None))
    return NO_CONTENT


@operation("GET", *_everywhere("tags"))
async def get_tags(call: IcebergCall) -> Response:
    """Respond with a resource's own tags, and with the effective tags, which include inherited ones."""
    resource = (await call.resource()).require("GetTags")
    return json_response(200, {"tags": resource.entry.tags, "effective-tags": resource.tags})


@operation("PUT", *_everywhere("tags"))
async def put_tags(call: IcebergCall) -> Response:
    """Replace the tags of the warehouse, namespace, table or view in the URL."""
    resource = await (await call.resource()).require_to_grant("PutTags")
    await call.edit(resource, "PutTags", lambda entry: replace(entry, tags=call.body(_Tags).tags))
    return NO_CONTENT


@operation("GET", NAMESPACE + "/quota")
async def get_quota(call: IcebergCall) -> Response:
    """Respond with the maximum and the current number of tables and views in a namespace."""
    entry = (await call.resource()).require("LoadNamespace").entry
    return json_response(200, {"max-tables": entry.members_max, "tables": entry.members})


@operation("PUT", NAMESPACE + "/quota")
async def put_quota(call: IcebergCall) -> Response:
    """Set the maximum number of tables and views in a namespace. A null value removes the limit."""
    return await _limit(call, lambda entry: replace(entry, members_max=call.body(_Quota).max_tables))


@operation("GET", NAMESPACE + "/encryption-policy")
async def get_encryption_policy(call: IcebergCall) -> Response:
    """Respond with the s3:// prefix below which a namespace's new tables must be stored, or null if there is none."""
    return json_response(
        200, _Encryption((await call.resource()).require("LoadNamespace").entry.location_prefix or None)
    )


@operation("PUT", NAMESPACE + "/encryption-policy")
async def put_encryption_policy(call: IcebergCall) -> Response:
    """Require new tables to be below a prefix, such as one for which the bucket's policy demands encryption."""

    def edited(entry: CatalogEntry) -> CatalogEntry:
        if prefix := (call.body(_Encryption).required_location_prefix or "").rstrip("/"):
            key_of(call.warehouse.bucket, prefix)
        return replace(entry, location_prefix=prefix)

    return await _limit(call, edited)


@operation("POST", TABLE + "/data-filters")
async def create_data_filter(call: IcebergCall) -> Response:
    """Hide rows or columns from some principals. Columns and fields that are added later are hidden, too."""
    table, asked = (await call.resource()).require("PutDataFilter"), call.body(_Filter)
    denial = policies.parse(policies.of_role("TableReader", asked.principals, "Deny"), "the filter")
    if group := next((name for name in asked.principals if ":group/" in name), None):
        raise CatalogError(f"{group[:200]} is a group, which is not a principal; name its users, or their account")
    file = await table.metadata_file()
    names, ids = await call.catalog.run(partial(jobs.check_filter, file.directory, asked.row_filter), JobFiles(file))
    allowed = names if asked.allowed_columns is None else asked.allowed_columns
    excluded = set(asked.excluded_columns)
    columns = tuple(name for name in allowed if name not in excluded)
    if not columns or not {*allowed, *excluded} <= set(names):
        raise CatalogError(f"a filter must leave a column, and name only these: {', '.join(names)[:500]}")
    whom = tuple(map(normalised, asked.principals))
    unique_ids = tuple(id_ for _, id_ in await bind(denial, call.catalog.directory.stored_account) if id_)
    key = call.idempotency_key  # a retry must get the id that the first attempt has stored
    id_ = key.digest.hex() if key else call.catalog.random.token()
    new = DataFilter(id_[:16], whom, columns, asked.row_filter, ids, unique_ids)
    if unknown := await unknown_principals(new, call.catalog.directory):
        raise CatalogError(f"{unknown[0][:200]!r} does not exist; name an account, or the ARN of a user or a role")

    async def add(transaction: Transaction[CatalogEntry]) -> None:
        now = (await table.within(transaction)).require("PutDataFilter")
        if len(now.entry.filters) >= FILTERS_MAX:
            raise CatalogError(f"the table has {FILTERS_MAX} data filters already; delete one")
        entry = replace(now.entry, filters=(*now.entry.filters, new))
        transaction.put(table.path, entry)
        await restrict(now.having(entry))

    await call.change(table.path, add)
    return json_response(200, new)


@operation("GET", TABLE + "/data-filters")
async def list_data_filters(call: IcebergCall) -> Response:
    """Respond with a table's data filters, which hide rows or columns from some principals."""
    return json_response(200, {"filters": (await call.resource()).require("GetPolicy").entry.filters})


@operation("DELETE", TABLE + "/data-filters/{id}")
async def delete_data_filter(call: IcebergCall) -> Response:
    """Remove a data filter, or else what a failed removal has left of it in the bucket."""
    table, id_ = (await call.resource()).require("PutDataFilter"), call.segments["id"]

    def removed(entry: CatalogEntry) -> CatalogEntry:
        if (kept := tuple(each for each in entry.filters if each.id != id_)) == entry.filters:
            raise NoSuchFile(f"the table has no data filter {id_[:50]}")
        return replace(entry, filters=kept)

    if left := await leftovers(table, id_):
        await lift(call.warehouse, left.__contains__)
    elif before := await call.edit(table, "PutDataFilter", removed):
        await lift(call.warehouse, lambda each: (each.table, each.id) == (before.id, id_))
    return NO_CONTENT


async def _bindings(call: IcebergCall, document: str) -> Bindings:
    """Validate a new policy document, and return the bindings of its principals to their unique ids.

    Raises MalformedPolicy if the policy is not valid, and Forbidden if it is public and the bucket blocks that.
    """
    policy = policies.parse(document, "the policy", warehouse=call.warehouse.bucket.name)
    if policy.is_public and call.warehouse.bucket.blocked.block_public_policy:
        raise Forbidden("this would be public, and the bucket blocks public policies")
    return await bind(policy, call.catalog.directory.stored_account)


async def _limit(call: IcebergCall, edited: Callable[[CatalogEntry], CatalogEntry]) -> Response:
    """Apply `edited` to the entry of the namespace in the URL, if the caller has PutLimits on the whole warehouse.

    A right on the namespace is not enough, because the namespace's owner could grant that right to itself.
    """
    (await Resource.find(call.warehouse, "namespace", ())).require("PutLimits")
    await call.edit(await call.resource(), "PutLimits", edited)
    return NO_CONTENT


async def _identity(call: IcebergCall, name: str) -> Identity:
    """Return the identity to simulate for an account name, or for the ARN of a user or role of the caller's account.

    Any other ARN raises CatalogError, because the policies of other accounts are private.
    """
    if name and not name.startswith("arn:"):
        return Identity(name, name)
    account = await call.catalog.directory.account(account_id(call.request.account))
    holder = None if account is None else account.at(User, name) or account.at(Role, name)
    if account is None or holder is None:
        raise CatalogError(f"{name[:200]!r} is not the name of an account, or a user or role of the caller's account")
    return Identity(name, account.name, issued=principals.of_holder(account, holder, is_operator=False))


class _Scheduled(MaintenancePlan, frozen=True, kw_only=True):
    every_s: Annotated[int, msgspec.Meta(ge=1, le=2**31)]


@operation("POST", TABLE + "/maintenance")
async def run_maintenance(call: IcebergCall) -> Response:
    """Run the maintenance plan in the request's body on a table now, and respond with a count for each step."""
    return json_response(200, await maintain((await call.resource()).require(ACTION), call.body(MaintenancePlan)))


@operation("GET", TABLE + "/maintenance")
async def get_maintenance(call: IcebergCall) -> Response:
    """Respond with a table's size (snapshots, files, rows and bytes) and its maintenance schedule, if any."""
    table = await call.resource()
    totals, schedule = (await summary_of(table, await table.metadata_file())).totals, table.entry.schedule
    shown = schedule and {"plan": schedule.plan, "every-s": schedule.every_s, "due-ms": schedule.due_ms}
    return json_response(200, {**totals, "schedule": shown})


@operation("PUT", TABLE + "/maintenance")
async def put_schedule(call: IcebergCall) -> Response:
    """Have a table maintained regularly, with the rights of the key that signed this request."""
    table, asked = (await call.resource()).require(ACTION), call.body(_Scheduled)
    plan = MaintenancePlan(**{field: getattr(asked, field) for field in MaintenancePlan.__struct_fields__})
    schedule = MaintenanceSchedule(plan, asked.every_s, await call.catalog.reference_to(call.warehouse.identity))
    await call.edit(table, ACTION, lambda entry: replace(entry, schedule=schedule))
    return NO_CONTENT


@operation("DELETE", TABLE + "/maintenance")
async def delete_schedule(call: IcebergCall) -> Response:
    """Remove the maintenance schedule of a table."""
    await call.edit(await call.resource(), ACTION, lambda entry: replace(entry, schedule=None))
    return NO_CONTENT
