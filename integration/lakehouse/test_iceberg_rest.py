"""The REST specification beyond commits. The messages are those that clients of the reference implementation expect."""

from typing import Any

from impl.components.lakehouse.catalog import maintenance
from integration.lakehouse.iceberg_rig import DOCUMENTS, TABLES, Lake, T, named, new, setting, with_lake

VIEWS = "namespaces/db/views"


def version(sql: str) -> dict[str, object]:
    text = {"type": "sql", "sql": sql, "dialect": "spark"}
    return {"version-id": 1, "schema-id": 0, "timestamp-ms": 1, "default-namespace": [], "representations": [text]}


def view(name: str) -> dict[str, object]:
    return new(name) | {"view-version": version("select 1")}


def requiring(kind: str, **fields: object) -> dict[str, object]:
    return {"requirements": [{"type": f"assert-{kind}"} | (fields or {kind: 77})]}


@with_lake
async def test_each_refusal_has_its_status_and_message(lake: Lake) -> None:
    await lake.ok(f"POST {VIEWS}", view("v"))
    cases: list[tuple[str, object, int, str]] = [
        ("POST namespaces", {"namespace": ["db"]}, 409, "Namespace already exists: db"),
        ("DELETE namespaces/db", None, 409, "is not empty"),
        ("GET namespaces?parent=no", None, 404, "Namespace does not exist: no"),
        ("GET namespaces/no/tables", None, 404, "Namespace does not exist: no"),
        ("POST namespaces/no/tables", new("t"), 404, "Namespace does not exist: no"),
        ("POST namespaces/db/properties", {"updates": {"a": ""}, "removals": ["a"]}, 422, "both set"),
        (f"POST {TABLES}", new("t"), 409, "Table already exists: db.t"),
        (f"POST {TABLES}", new("v"), 409, "View with same name already exists: db.v"),
        (f"POST {VIEWS}", view("t"), 409, "Table with same name already exists: db.t"),
        (f"DELETE {TABLES}/v", None, 404, "Table does not exist: db.v"),
        (f"GET {VIEWS}/t", None, 404, "View does not exist: db.t"),
        ("POST tables/rename", {"source": named("t"), "destination": named("v")}, 409, "db.v. View already exists"),
        ("POST tables/rename", {"source": named("t"), "destination": named("t", "no")}, 404, "Namespace does not"),
        ("POST views/rename", {"source": named("t"), "destination": named("x")}, 404, "View does not exist"),
        (f"POST {T}", requiring("create"), 409, "Requirement failed: table already exists"),
        (f"POST {T}", requiring("current-schema-id"), 409, "Requirement failed: current schema changed"),
        (f"POST {T}", requiring("last-assigned-field-id"), 409, "last assigned field id changed"),
        (f"POST {T}", requiring("last-assigned-partition-id"), 409, "last assigned partition id changed"),
        (f"POST {T}", requiring("default-spec-id"), 409, "default partition spec changed"),
        (f"POST {T}", requiring("default-sort-order-id"), 409, "default sort order changed"),
        (f"POST {T}", requiring("something-new"), 400, "Cannot apply"),
        (f"POST {T}", {"updates": [{"action": "add-snapshot"}]}, 400, "Cannot apply"),
        (f"POST {VIEWS}/v", requiring("view-uuid", uuid="0"), 409, "UUID does not match"),
        ("GET /config?warehouse=none", None, 404, "Warehouse does not exist"),
    ]
    for line, body, status, text in cases:
        error = (await lake.ask(line, body)).json["error"]
        assert error["code"] == status and text in error["message"], (line, error)


@with_lake
async def test_a_view_is_replaced_renamed_registered_and_dropped(lake: Lake) -> None:
    await lake.ok(f"POST {VIEWS}", view("v"))
    for sql, wanted in (("select 2", 2), ("select 1", 1)):
        select = {"action": "set-current-view-version", "view-version-id": -1}
        done = await lake.ok(
            f"POST {VIEWS}/v", {"updates": [{"action": "add-view-version", "view-version": version(sql)}, select]}
        )
        assert done["metadata"]["current-version-id"] == wanted
    await lake.ok("POST views/rename", {"source": named("v"), "destination": named("w")})
    await lake.ok(f"DELETE {VIEWS}/w")
    await lake.ok("POST namespaces/db/register-view", {"name": "x", "metadata-location": done["metadata-location"]})
    assert (await lake.ok(f"GET {VIEWS}"))["identifiers"] == [named("x")]
    assert [each["version-id"] for each in (await lake.metadata(f"{VIEWS}/x"))["version-log"]] == [1, 2, 1]


async def paged(lake: Lake, url: str, field: str, size: int) -> list[Any]:
    found, token = list[Any](), ""
    while token is not None:
        page = await lake.ok(f"GET {url}pageSize={size}&pageToken={token}")
        assert 0 < len(page[field]) <= size
        found, token = found + page[field], page["next-page-token"]
    return found


@with_lake
async def test_pages_of_any_size_have_each_name_once(lake: Lake) -> None:
    names = ["a", "a b", "a!", "a.b", "a/b", "ü"]
    for name in names:
        await lake.ok(f"POST {TABLES}", new(name))
        for below in ("x", "y"):
            await lake.ok("POST namespaces", {"namespace": ["db", name, below]})
    for size in (1, 2, 7):
        assert sorted(await paged(lake, "namespaces?parent=db&", "namespaces", size)) == [["db", n] for n in names]
        assert sorted(each["name"] for each in await paged(lake, f"{TABLES}?", "identifiers", size)) == sorted(
            [*names, "t"]
        )


@with_lake
async def test_a_table_is_not_sent_again_until_it_changes(lake: Lake) -> None:
    etag = (await lake.ask(f"GET {T}")).headers["ETag"]
    assert await lake.status(f"GET {T}", if_none_match=etag) == 304
    await lake.ok(f"POST {T}", setting(a="b"))
    assert await lake.status(f"GET {T}", if_none_match=etag) == 200


@with_lake
async def test_a_request_without_a_prefix_uses_the_bucket_named_warehouse(lake: Lake) -> None:
    await lake.bucket("warehouse")
    await lake.ok("POST /namespaces", {"namespace": ["plain"]})
    assert await lake.status("GET /warehouse/namespaces/plain") == 200


@with_lake
async def test_a_recreated_bucket_starts_with_an_empty_catalog(lake: Lake) -> None:
    await lake.bucket("lake", creation_id="2")
    assert (await lake.ok("GET namespaces"))["namespaces"] == []
    await maintenance.run_pass(lake.catalog, DOCUMENTS)
    assert not (await lake.node.list("/i/", 10, None, False)).items


@with_lake
async def test_the_tables_of_a_bucket_that_may_only_be_hidden_are_kept(lake: Lake) -> None:
    await lake.put("/logs/not-configured", b"")
    hidden = lake.node.heads.pop("/b/lake")
    await maintenance.run_pass(lake.catalog, DOCUMENTS)
    lake.node.heads["/b/lake"] = hidden
    assert await lake.metadata()
