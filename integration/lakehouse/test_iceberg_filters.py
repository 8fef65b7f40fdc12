"""A data filter hides what it names, or nothing is served: no name that is or becomes unknown opens a table."""

import io
from typing import Any

import pytest
from msgspec.structs import replace
from pyarrow import parquet

from impl.access.names import account_id, canonical_user_id, iam_arn, sts_arn
from impl.access.tests.policies import allow, document
from impl.api.iam.tests.rig import OWNER, arn
from integration.lakehouse.iceberg_rig import BOB, Lake, T, with_lake
from integration.lakehouse.rows import evolve, field, struct, write

pytestmark = pytest.mark.gate

FILTERS = f"POST {T}/data-filters"


async def let_bob_read(lake: Lake) -> None:
    await lake.ok("PUT catalog/storage-key")
    await lake.ok(f"PUT {T}/role-binding", {"role": "TableReader", "principals": ["bob"]})


async def seen_by_bob(lake: Lake) -> Any:
    """Return the rows in the files that bob is given, or the status with which he is refused."""
    if (reply := await lake.ask(f"POST {T}/plan", None, BOB)).status != 200:
        return reply.status
    files = [lake.content(each["data-file"]["file-path"]) for each in reply.json["file-scan-tasks"]]
    return [row for each in files for row in parquet.read_table(io.BytesIO(each)).to_pylist()]


@with_lake
async def test_a_filter_is_refused_unless_all_that_it_names_exists(lake: Lake) -> None:
    await lake.user("ann", allow("iceberg:*"))
    await lake.role("etl", arn("root"), allow("iceberg:*"))
    await lake.call(OWNER, "CreateGroup", GroupName="analysts")
    known = ["*", "bob", account_id("bob"), iam_arn("bob", "root"), canonical_user_id("bob"), arn("user/ann")]
    await lake.ok(FILTERS, {"principals": [*known, arn("role/etl")], "row-filter": "n = 1"})
    unknown = ["bbo", "Bob", "ann", account_id("bbo"), iam_arn("bbo", "root"), iam_arn("bob", "user/ann")]
    unknown += [*map(arn, ("user/nan", "user/Ann", "user/x/ann", "role/ann", "group/analysts"))]
    unknown += [sts_arn("acme", "assumed-role/etl/nihgtly"), BOB.access_key_id]
    bodies: list[dict[str, object]] = [{"principals": ["bob", name]} for name in unknown]
    bodies += [{"row-filter": "m = 1"}, {"excluded-columns": ["m"]}, {"allowed-columns": ["n", "m"]}]
    for body in bodies:
        assert await lake.status(FILTERS, {"principals": ["bob"]} | body) == 400, body


@with_lake
async def test_a_stored_filter_with_an_unknown_principal_closes_the_table_until_it_is_removed(lake: Lake) -> None:
    """An earlier release may have stored the name, or the keys file may have renamed the account."""
    await let_bob_read(lake)
    made = await lake.ok(FILTERS, {"principals": ["bob"], "row-filter": "n = 1"})

    async def misspell(transaction: Any) -> None:
        entry = await transaction.get("/i/lake/1/t/db/t")
        transaction.put("/i/lake/1/t/db/t", replace(entry, filters=(replace(entry.filters[0], principals=("bbo",)),)))

    await lake.catalog.store.change("", misspell)
    assert [await lake.status(f"GET {T}", None, who) for who in (BOB, OWNER)] == [403, 200]
    await lake.ok(f"DELETE {T}/data-filters/{made['id']}")
    await lake.ok(f"GET {T}", None, BOB)


@with_lake
async def test_the_deletion_of_a_filtered_user_does_not_close_the_table_to_others(lake: Lake) -> None:
    await let_bob_read(lake)
    await lake.call(OWNER, "CreateUser", UserName="ann")
    await lake.ok(FILTERS, {"principals": [arn("user/ann")], "row-filter": "n = 1"})
    await lake.call(OWNER, "DeleteUser", UserName="ann")
    await lake.ok(f"GET {T}", None, BOB)


@with_lake
async def test_no_change_of_the_schema_shows_a_filtered_reader_more(lake: Lake) -> None:
    n, shown, secret = field(1, "n"), field(2, "shown"), field(3, "secret")
    await let_bob_read(lake)
    await evolve(lake, n, shown, secret)
    for number in (1, 2):
        await write(lake, str(number), {"n": number, "shown": 5, "secret": 9})
    await lake.ok(FILTERS, {"principals": ["bob"], "excluded-columns": ["secret"], "row-filter": "n = 1"})
    for fields, seen in (
        ((n, shown, field(3, "renamed")), [{"n": 1, "shown": 5}]),
        ((n, field(3, "shown")), 403),
        ((field(1, "m"), shown, secret), 400),
        ((shown, secret), 400),
        ((field(4, "n"), shown, secret), 403),
    ):
        await evolve(lake, *fields)
        assert await seen_by_bob(lake) == seen, fields


@with_lake
async def test_a_field_that_is_added_within_a_visible_column_is_hidden(lake: Lake) -> None:
    def columns(has_more: bool) -> list[object]:
        one, two, three = (struct(field(at, "a"), *[field(at + 10, "b")][:has_more]) for at in (5, 6, 7))
        items = {"type": "list", "element-id": 8, "element": two, "element-required": False}
        pairs = {"type": "map", "key-id": 9, "key": "long", "value-id": 10, "value": three, "value-required": False}
        return [field(1, "n"), field(2, "s", one), field(3, "l", items), field(4, "m", pairs)]

    await let_bob_read(lake)
    await evolve(lake, *columns(has_more=False))
    await lake.ok(FILTERS, {"principals": ["bob"], "excluded-columns": ["n"]})
    await evolve(lake, *columns(has_more=True))
    both, old = {"a": 1, "b": 2}, {"a": 1}
    await write(lake, "1", {"n": 1, "s": both, "l": [both], "m": [(0, both)]})
    assert await seen_by_bob(lake) == [{"s": old, "l": [old], "m": [(0, old)]}]


@with_lake
async def test_a_filtered_owner_can_grant_nothing_above_the_filtered_table(lake: Lake) -> None:
    await lake.ok("PUT catalog/role-binding", {"role": "CatalogAdmin", "principals": ["bob"]})
    for namespace in (["db2"], ["db", "inner"]):
        await lake.ok("POST namespaces", {"namespace": namespace})
    made = await lake.ok(FILTERS, {"principals": ["bob"], "row-filter": "n = 1"})
    grants = {
        "role-binding": {"role": "NamespaceOwner", "principals": ["bob", OWNER.name]},
        "policy": {"policy": document(allow("iceberg:*") | {"Principal": {"AWS": OWNER.name}})},
        "tags": {"tags": {"class": "public"}},
    }

    async def statuses(level: str) -> set[int]:
        return {await lake.status(f"PUT {level}/{setting}", body, BOB) for setting, body in grants.items()}

    assert [await statuses(level) for level in ("catalog", "namespaces/db", T)] == [{403}] * 3
    assert [await statuses(level) for level in ("namespaces/db2", "namespaces/db%1Finner")] == [{204}] * 2
    await lake.ok(f"DELETE {T}/data-filters/{made['id']}")
    assert await statuses("namespaces/db") == {204}
