"""The catalog and Delta Sharing on three real nodes, with real engines, set up by the `amberio` command."""

import json
import shlex
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
import urllib3

from impl.base import metrics
from impl.tests.moved import assert_moved
from integration.lakehouse.appends import REBASING, SCHEMA
from integration.support import presets
from integration.support.clients import engine
from integration.support.cluster import Nodes, running, wait_until
from integration.support.presets import Preset

pytestmark = pytest.mark.clients

TABLES = "/iceberg/v1/lake/namespaces/db/tables"
IDS = [2, 3, 4, 5, 6]
ROWS = {"id": IDS, "region": ["U S", "EU", "U S", "EU", "U S"], "email": [f"{n}@secret" for n in IDS]}


@dataclass
class Lake(Nodes):
    preset: Preset = presets.CLOSED

    def job(self, function: str, **arguments: Any) -> Any:
        return engine(f"lakehouse.{function}", "lakehouse", url=self.url(), **arguments)

    def do(self, line: str) -> Any:
        return self.json(*shlex.split(line))

    def table(self, name: str) -> Any:
        return self.request(f"GET {TABLES}/{name}").json

    def reads(self, name: str, who: str, *others: str) -> Any:
        """Read a table as `who`, and return its rows and the other access that the reader has.

        Vended credentials, scan planning and remote signing must all give the same result.
        """
        seen = self.job("read", name=f"db.{name}", who=who, others=others)
        assert seen["vended"] == seen["planned"] == seen["signed"]
        return seen["vended"]


@pytest.fixture(scope="module")
def lake(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lake]:
    with running(lake := Lake(tmp_path_factory.mktemp("lake"), 3)):
        lake.wait_for("healthy")
        lake.request("PUT /lake", by="alice")
        lake.job("fill", names=["orders", "small", "renamed"])
        lake.do("catalog warehouses storage-key lake")
        lake.do("sharing shares create partners")
        lake.do("sharing shares add partners db.orders lake.db.orders --history")
        lake.do("sharing shares add partners db.delta s3://lake/delta --history")
        yield lake


def query(profile: Any, table: str, share: str = "partners", **body: object) -> Any:
    """Query a shared table, and return the lines after the protocol and metadata, or the HTTP status of an error."""
    url = f"{profile['endpoint']}/shares/{share}/schemas/db/tables/{table}/query"
    reply = urllib3.request(
        "POST", url, json=body, headers={"Authorization": f"Bearer {profile['bearerToken']}"}, timeout=60
    )
    return [json.loads(line) for line in reply.data.splitlines()[2:]] if reply.status == 200 else reply.status


@pytest.mark.deep
def test_pyiceberg_merges_evolves_branches_and_travels_in_time_and_polars_reads(lake: Lake) -> None:
    emails = ["3@new", "4@secret", "5@new", "6@secret"]
    assert lake.job("evolve") == {"emails": emails, "first": [1, 2, 3], "branch": [1, 2, 3, 9], "polars": IDS}


@pytest.mark.deep
def test_duckdb_creates_and_changes_a_table_and_deleted_rows_stay_hidden(lake: Lake) -> None:
    statements = [
        "CREATE TABLE lake.db.duck AS SELECT id FROM lake.db.orders",
        "DELETE FROM lake.db.duck WHERE id IN (3, 4)",
        *(f"INSERT INTO lake.db.duck VALUES ({n})" for n in (7, 8)),
    ]
    assert lake.job("duck", statements=[*statements, "SELECT sum(id) FROM lake.db.duck"]) == [[28]]
    assert lake.do("catalog tables maintain lake.db.duck --compact 1M --expire 0s --orphans 0s")["compacted-files"] == 2
    lake.do("catalog warehouses bind lake.db TableWriter bob --table duck")
    assert lake.reads("duck", "bob", lake.table("orders")["metadata-location"]) == [{"id": [2, 5, 6, 7, 8]}, ["write"]]
    lake.do("sharing shares create wrong")
    profile = lake.do("sharing recipients create misled --share wrong")
    for name in ("duck", "renamed"):
        lake.do(f"sharing shares add wrong db.{name} lake.db.{name}")
        assert query(profile, name, "wrong") == 400


@pytest.mark.deep
def test_a_filtered_reader_gets_a_copy_and_no_way_to_the_tables_own_files(lake: Lake) -> None:
    lake.do("catalog warehouses bind lake.db NamespaceOwner bob --table orders")
    made = lake.do(
        """catalog tables filter lake.db.orders bob --hide email --rows "region = 'EU' AND email != '3@secret'" """
    )
    data = lake.request(f"POST {TABLES}/orders/plan", b"{}").json["file-scan-tasks"][0]["data-file"]["file-path"]
    assert lake.reads("orders", "bob", data, lake.table("orders")["metadata-location"]) == [
        {"id": [5], "region": ["EU"]},
        [],
    ]
    assert b"email" not in lake.request(f"GET {TABLES}/orders", by="bob").body
    for line in (f"POST {TABLES}/orders", f"DELETE {TABLES}/orders/data-filters/{made['id']}", f"GET {data[4:]}"):
        assert lake.request(line, b"", by="bob").status == 403
    assert lake.do(f"catalog tables filters lake.db.orders --remove {made['id']}") == []
    assert lake.do("catalog warehouses simulate lake.db bob UpdateTable --table orders")["decision"] == "allowed"


@pytest.mark.deep
def test_a_reader_loses_the_files_of_a_loaded_table_together_with_its_role(lake: Lake) -> None:
    assert lake.job("revoke") == {"vended": [True, False], "signed": [True, False]}


@pytest.mark.deep
def test_http_workers_accept_and_end_lent_credentials_as_the_node_does(tmp_path: Path) -> None:
    with running(lake := Lake(tmp_path, 1, preset=presets.CLOSED.plus(limits={"http_workers": 2}))):
        wait_until(lambda: lake.total("http_workers") == 2)
        lake.request("PUT /lake", by="alice")
        lake.do("catalog namespaces create lake.db")
        lake.do("catalog warehouses storage-key lake")
        assert lake.job("revoke") == {"vended": [True, False], "signed": [True, False]}


@pytest.mark.deep
def test_a_purge_spares_a_file_that_pyiceberg_has_added_to_another_table(lake: Lake) -> None:
    assert lake.job("purge_source") == [1, 2]


@pytest.mark.deep
def test_files_with_a_column_that_pyiceberg_or_deltalake_has_dropped_are_not_shared(lake: Lake) -> None:
    lake.job("drop_emails")
    lake.do("sharing shares create narrow")
    lake.do("sharing shares add narrow db.iceberg lake.db.narrow")
    lake.do("sharing shares add narrow db.delta s3://lake/narrow --history")
    profile = lake.do("sharing recipients create curious --share narrow")
    assert [query(profile, "iceberg", "narrow"), query(profile, "delta", "narrow", version=0)] == [400, 400]
    assert len(query(profile, "delta", "narrow")) == 1


@pytest.mark.deep
def test_the_official_client_reads_a_timestamp_without_a_zone_as_it_was_written(lake: Lake) -> None:
    lake.job("write_local_time", time_of_day="2026-03-01T09:30:00")
    lake.do("sharing shares create local")
    lake.do("sharing shares add local db.local lake.db.local")
    profile = lake.do("sharing recipients create punctual --share local")
    assert engine("lakehouse.receive_local_time", "lakehouse", profile=profile) == ["2026-03-01T09:30:00"]


def test_a_signature_for_one_table_does_not_copy_from_another(lake: Lake) -> None:
    own, other = (lake.table(name)["metadata-location"][4:] for name in ("renamed", "orders"))
    for source, status in ((own, 200), (other, 403)):
        asked = {"method": "PUT", "uri": f"{lake.url()}{own}.copy", "headers": {"x-amz-copy-source": [source]}}
        signed = lake.request(f"POST {TABLES}/renamed/sign", json.dumps(asked).encode()).json
        headers = {name: value for name, (value,) in (asked["headers"] | signed["headers"]).items()}
        assert lake.ask("n1", "PUT", f"{own}.copy", b"", headers).status == status


@pytest.mark.deep
def test_maintenance_leaves_the_same_rows_in_one_file_for_each_partition(lake: Lake) -> None:
    loaded = lake.table("small")
    hostile = json.dumps(loaded["metadata"] | {"properties": {"write.py-location-provider.impl": "os.abort"}})
    assert lake.request(f"PUT {loaded['metadata-location'][4:]}", hostile.encode()).status == 200
    done = lake.do("catalog tables maintain lake.db.small --compact 1M --expire 0s --orphans 1h")
    assert [done[each] for each in ("compacted-files", "expired-snapshots", "removed-orphans", "rows")] == [5, 4, 0, 5]
    lake.do("catalog tables maintain lake.db.small --orphans 0s")
    assert lake.request("GET /lake?prefix=db/small/").body.count(b".parquet<") == 2
    assert lake.job("duck", statements=["SELECT id FROM lake.db.small WHERE region = 'EU' ORDER BY id"]) == [[3], [5]]
    lake.do("catalog tables delete lake.db.small --purge")
    assert b"<Key>" not in lake.request("GET /lake?prefix=db/small/").body


def test_the_commands_show_people_what_they_have_set(lake: Lake) -> None:
    for line, text in {
        """catalog namespaces create 'lake."x.y"' a=b""": "created",
        "catalog namespaces list lake": "x.y",
        """catalog namespaces limits 'lake."x.y"' --tables 17""": "17",
        """catalog namespaces delete 'lake."x.y"'""": "deleted",
        "catalog namespaces delete lake.db": "NamespaceNotEmptyException",
        "catalog warehouses tags lake.db class=open": "open",
        "catalog warehouses policy lake": "no policy",
        "catalog tables list lake.db": "orders",
        "catalog tables show lake.db.orders": "append",
        "catalog tables maintain lake.db.orders --expire 5d --every 1d": "86400",
        "catalog tables unschedule lake.db.orders": "no schedule",
        "sharing shares list": "s3://lake/delta",
        "sharing recipients list": "EXPIRES",
    }.items():
        ended = lake.amberio(*shlex.split(line))
        assert text in ended.out + ended.err, (line, ended)


@pytest.mark.deep
def test_the_official_client_reads_iceberg_and_delta_tables_alike(lake: Lake) -> None:
    """It needs the protocol's field names, the version header, Spark's schema, and URLs of Parquet files."""
    profile = lake.do("sharing recipients create acme --share partners")
    seen = engine("lakehouse.receive", "lakehouse", profile=profile, names=["orders", "delta"])
    assert seen.pop("tables") == ["delta", "orders"]
    wanted = {"rows": ROWS, "version": 4, "first": [1, 2], "by time": IDS, "limited": 2, "hinted": [5, 6]}
    assert list(seen.values()) == [wanted | {"changes": [[3, "insert", 5], [3, "insert", 6], [4, "delete", 1]]}] * 4
    assert_moved(lake.scrape(), metrics.SHARED_BYTES)
    assert b"recipient/acme" in lake.request("GET /_admin/v1/audit").body


@pytest.mark.parametrize("table", ["orders", "delta"])
def test_hints_times_and_pages_select_files(lake: Lake, table: str) -> None:
    profile = lake.do(f"sharing recipients create of-{table} --share partners")
    second = datetime.fromtimestamp(query(profile, table, version=2)[0]["file"]["timestamp"] / 1000, UTC).isoformat()
    asked = [{"limitHint": 1}, {"predicateHints": ["region = 'EU'"], "limitHint": 1}, {"timestamp": second}]
    assert [len(query(profile, table, **each)) for each in (*asked, {"startingVersion": 3})] == [1, 2, 4, 3]
    *first, end = query(profile, table, maxFiles=3)
    *rest, end = query(profile, table, maxFiles=3, pageToken=end["endStreamAction"]["nextPageToken"])
    assert len({each["file"]["id"] for each in first + rest}) == 5 and "nextPageToken" not in end["endStreamAction"]


@pytest.mark.parametrize(
    ("name", "ending", "status"),
    [
        ("a", "sharing recipients rotate a --grace 1h", 200),
        ("b", "sharing recipients rotate b", 401),
        ("c", "sharing recipients delete c", 401),
        ("d", "sharing recipients update d --network 192.0.2.0/24", 403),
        ("e", "sharing shares remove e db.t", 404),
        ("f", "sharing shares delete f; sharing shares create f; sharing shares add f db.t lake.db.orders", 404),
    ],
)
def test_a_url_lasts_only_as_long_as_the_right_to_query(lake: Lake, name: str, ending: str, status: int) -> None:
    assert lake.request("POST /_admin/delta-sharing/shares", json.dumps({"name": name}).encode()).status == 200
    lake.do(f"sharing shares add {name} db.t lake.db.orders")
    profile = lake.do(f"sharing recipients create {name} --share {name} --network 127.0.0.0/8 --lifetime 10m")
    file = query(profile, "t", name)[0]["file"]
    assert file["expirationTimestamp"] == datetime.fromisoformat(profile["expirationTime"]).timestamp() * 1000
    assert (query(profile, "t", name, version=1), query(profile, "orders")) == (403, 404)
    target = file["url"].removeprefix(lake.url())
    assert lake.ask("n1", "GET", target).body[:4] == b"PAR1"
    assert lake.ask("n1", "GET", target.replace("/tables/t/", "/tables/u/")).status == 403
    for line in ending.split(";"):
        lake.do(line)
    assert lake.ask("n2", "GET", target).status == status


def test_neither_an_expired_token_nor_a_log_that_points_outside_its_table_gets_a_url(lake: Lake) -> None:
    assert query(lake.do("sharing recipients create late --share partners --lifetime 0s"), "orders") == 401
    first = f"_delta_log/{0:020}.json"
    add = {"add": {"path": lake.table("orders")["metadata-location"], "partitionValues": {}, "size": 1}}
    lake.request(
        f"PUT /lake/evil/{first}", lake.request(f"GET /lake/delta/{first}").body + f"\n{json.dumps(add)}".encode()
    )
    lake.do("sharing shares create evil")
    lake.do("sharing shares add evil db.t s3://lake/evil")
    assert query(lake.do("sharing recipients create evil --share evil"), "t", "evil") == 403


@pytest.mark.deep
def test_eight_processes_append_each_row_once_without_a_conflict_while_a_node_is_killed(lake: Lake) -> None:
    table = {"name": "race", "schema": SCHEMA, "properties": REBASING | {"commit.retry.num-retries": "0"}}
    assert lake.request(f"POST {TABLES}", json.dumps(table).encode(), at="n2").status == 200
    with ThreadPoolExecutor() as pool:
        racing = pool.submit(engine, "lakehouse.race", "lakehouse", urls=[lake.url(), lake.url("n2")] * 4, turns=4)
        wait_until(lambda: racing.done() or len(lake.table("race")["metadata"]["snapshots"]) > 5, timeout_s=180)
        lake.kill("n2")
        racing.result()
    lake.start("n2")
    assert lake.job("duck", statements=["SELECT list(n ORDER BY n) FROM lake.db.race"]) == [[list(range(32))]]
    assert lake.do("catalog tables maintain lake.db.race")["rows"] == 32
