"""Neither a purge nor the removal of orphans deletes a file that another table refers to."""

from typing import Any

import pytest

from impl.services.buckets.service import write_bucket
from impl.services.rules.bucket import Bucket
from integration.lakehouse.iceberg_rig import BOB, KEEPING_TWO, TABLES, Lake, T, new, setting, with_lake
from integration.lakehouse.rows import add_file, write

pytestmark = pytest.mark.gate

PURGE = f"DELETE {T}?purgeRequested=true", None
ORPHANS = f"POST {T}/maintenance", {"orphans-after-s": 0}


def files_in(lake: Lake, directory: str) -> set[str]:
    live = {f"s3://{path}" for path, head in lake.node.heads.items() if not head.deleted}
    return {each for each in live if each.startswith(f"{directory}/")}


@pytest.mark.deep
@pytest.mark.parametrize("deletion", [PURGE, ORPHANS], ids=["purge", "orphans"])
def test_files_that_other_tables_have_added_are_spared(deletion: tuple[str, Any]) -> None:
    @with_lake
    async def run(lake: Lake) -> None:
        directory = (await lake.metadata())["location"]
        near, far, spelt, unused = (f"{directory}/data/{name}" for name in ("near", "far", "a b", "unused"))
        delta = {f"{directory}/clicks/{name}" for name in ("_delta_log/0.json", "rows.parquet")}
        for location in (near, far, spelt, unused, *delta):
            await lake.put(location[5:], b"rows")
        await lake.bucket("other")
        await lake.ok("POST /other/namespaces", {"namespace": ["db"]})
        for tables in (TABLES, f"/other/{TABLES}"):
            await lake.ok(f"POST {tables}", new("u"))
        await add_file(lake, f"{TABLES}/u", near)
        await add_file(lake, f"{TABLES}/u", spelt.replace("s3:", "s3a:").replace(" ", "%20"), replaces=near)
        await add_file(lake, f"/other/{TABLES}/u", far)
        await lake.ok(*deletion)
        assert files_in(lake, directory) - files_in(lake, f"{directory}/metadata") == {near, far, spelt, *delta}

    run()


@with_lake
async def test_the_files_of_a_table_that_was_registered_twice_and_then_moved_are_spared(lake: Lake) -> None:
    await write(lake, "1", {"n": 1})
    loaded = await lake.ok(f"GET {T}")
    await lake.ok("POST namespaces/db/register", {"name": "u", "metadata-location": loaded["metadata-location"]})
    await lake.ok(f"POST {TABLES}/u", {"updates": [{"action": "set-location", "location": "s3://lake/moved"}]})
    before = files_in(lake, directory := loaded["metadata"]["location"])
    await write(lake, "2", {"n": 2})
    await lake.ok(*PURGE)
    assert files_in(lake, directory) == before


@pytest.mark.parametrize("deletion", [PURGE, ORPHANS], ids=["purge", "orphans"])
def test_nothing_is_deleted_while_another_table_cannot_be_read(deletion: tuple[str, Any]) -> None:
    @with_lake
    async def run(lake: Lake) -> None:
        directory = (await lake.metadata())["location"]
        await lake.put(f"{directory[5:]}/unused", b"rows")
        await lake.ok(f"POST {TABLES}", new("u"))
        await add_file(lake, f"{TABLES}/u", "s3://lake/rows")
        await lake.put((await lake.metadata(f"{TABLES}/u"))["snapshots"][0]["manifest-list"][5:], b"damaged")
        before, reply = files_in(lake, directory), await lake.ask(*deletion)
        assert (reply.status, files_in(lake, directory)) == (400, before)
        assert "lake.db.u cannot be read" in reply.json["error"]["message"]
        await lake.ok(f"DELETE {TABLES}/u")
        await lake.ok(*deletion)
        assert f"{directory}/unused" not in files_in(lake, directory)

    run()


@with_lake
async def test_a_commit_does_not_delete_old_metadata_from_which_another_table_was_registered(lake: Lake) -> None:
    location = (await lake.ok(f"POST {T}", setting(**KEEPING_TWO)))["metadata-location"]
    await lake.ok("POST namespaces/db/register", {"name": "u", "metadata-location": location})
    for number in range(4):
        await lake.ok(f"POST {T}", setting(n=str(number)))
    await lake.ok(f"GET {TABLES}/u")


@with_lake
async def test_a_damaged_table_of_an_account_without_access_does_not_stop_a_purge(lake: Lake) -> None:
    await write_bucket(lake.node, Bucket("bobs", 0, BOB.name, "", creation_id="1"), "1")
    await lake.ok("POST /bobs/namespaces", {"namespace": ["db"]}, BOB)
    await lake.put((await lake.ok(f"POST /bobs/{TABLES}", new("u"), BOB))["metadata-location"][5:], b"damaged")
    directory = (await lake.metadata())["location"]
    await lake.ok(*PURGE)
    assert not files_in(lake, directory)


@with_lake
async def test_a_purge_in_a_chosen_location_deletes_only_the_files_of_the_table(lake: Lake) -> None:
    await lake.ok(f"DELETE {T}")
    await lake.ok(f"POST {TABLES}", new("t", location="s3://lake/reports"))
    await write(lake, "1", {"n": 1})
    others = {f"s3://lake/reports/{name}" for name in ("2026.pdf", "data/raw.parquet")}
    for location in others:
        await lake.put(location[5:], b"kept")
    await lake.ok(*PURGE)
    assert files_in(lake, "s3://lake/reports") == others
