"""Each metric moves when what it counts happens to a real cluster. Rarer ones are tested beside their code."""

import hashlib
import itertools
import os
import random
import re
import shutil
import signal
import socket
import sqlite3
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing, suppress
from pathlib import Path

import pytest

from impl.base import metrics
from impl.cluster.handshake import TARGET
from impl.tests.moved import assert_moved
from integration.support.cluster import blob, running, wait_until
from integration.support.watched import PART_BYTES, WatchedNodes, watched

pytestmark = pytest.mark.deep
numbers = itertools.count()


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WatchedNodes]:
    nodes = watched(tmp_path_factory.mktemp("watched"))
    with running(nodes):
        yield nodes


def parts_of_new(nodes: WatchedNodes, path: str, replicas: int = 3) -> list[Path]:
    """Write an object of one part, wait for its replicas, and return the part's file on each."""
    body = random.randbytes(PART_BYTES)
    assert nodes.put("n1", path, body).status == 201
    pattern = f"disks/*/*/slots/*/parts/{hashlib.sha256(body).hexdigest()}"
    wait_until(lambda: len([*nodes.root.glob(pattern)]) == replicas)
    return sorted(nodes.root.glob(pattern))


def test_upload_metrics_count_each_upload_on_exactly_one_node(nodes: WatchedNodes) -> None:
    def total(name: bytes) -> float:
        time.sleep(0.5)
        return sum(float(re.findall(rb"\n%b (\S+)" % name, nodes.scrape(node))[0]) for node in nodes.ports)

    s3 = nodes.client()
    s3.create_bucket(Bucket="uploads")
    nodes.upload_in_parts("uploads")
    for _ in range(5):
        s3.create_multipart_upload(Bucket="uploads", Key="unfinished")
    uploads = [
        s3.list_multipart_uploads(Bucket=each["Name"]).get("Uploads", []) for each in s3.list_buckets()["Buckets"]
    ]
    nodes.assert_moved(
        metrics.UPLOADS_ACTIVE, metrics.UPLOADS_OLDEST_SECONDS, metrics.UPLOAD_PART_BYTES, metrics.UPLOAD_SECONDS,
        metrics.SIGV4_STAGE_SECONDS,
    )  # fmt: skip
    wait_until(lambda: total(b"amberio_uploads_active") == sum(map(len, uploads)))
    assert total(b"amberio_upload_part_bytes_sum") == PART_BYTES


def test_metrics_change_on_start_and_reload(nodes: WatchedNodes) -> None:
    os.kill(nodes.pid("n1"), signal.SIGHUP)
    nodes.assert_moved(
        metrics.RESIDENT_BYTES, metrics.RESIDENT_PEAK_BYTES, metrics.CPU_SECONDS, metrics.START_TIME_SECONDS,
        metrics.OPEN_FDS, metrics.MAX_FDS, metrics.PYTHON_GC, metrics.LOOP_DELAY_SECONDS, metrics.RELOADS,
        metrics.BACKGROUND_PASSES, metrics.DISK_UP, metrics.DISK_SLOTS, metrics.DISK_SIZE_BYTES,
        metrics.DISK_FREE_BYTES,
        metrics.LINK_FRAMES, metrics.LINK_SENT_BYTES, metrics.LINK_RECEIVED_BYTES, metrics.GC_PASSES,
        metrics.SCRUB_PASSES, metrics.SCRUB_ROW_PASSES,
    )  # fmt: skip


def test_metrics_count_requests(nodes: WatchedNodes) -> None:
    nodes.assert_moved(
        metrics.HTTP_REQUEST_SECONDS, metrics.HTTP_RECEIVED_BYTES, metrics.HTTP_SENT_BYTES, metrics.S3_ERRORS,
        metrics.HTTP_IN_FLIGHT, metrics.HTTP_CONNECTIONS, metrics.COMMIT_SECONDS, metrics.STEPS, metrics.QUORUM_ROUNDS,
        metrics.CACHE_REGISTERS, metrics.CACHE_BYTES, metrics.PARTS_STORED, metrics.PARTS_STORED_BYTES,
        metrics.PARTS_READ, by=nodes.work,
    )  # fmt: skip


def test_metrics_count_contention_for_a_path(nodes: WatchedNodes) -> None:
    with ThreadPoolExecutor(8) as pool:
        nodes.assert_moved(metrics.PATH_WAITS, by=lambda: list(pool.map(nodes.put, ["n1"] * 8, ["local/hot"] * 8)))


def test_metrics_count_an_unauthenticated_link(nodes: WatchedNodes) -> None:
    nodes.ask("n1", "GET", TARGET, headers={"connection": "upgrade", "upgrade": "anything"})
    nodes.assert_moved(metrics.LINK_REFUSALS)


def test_metrics_count_shipping_evicting_and_fetching(nodes: WatchedNodes) -> None:
    assert nodes.put("n1", "cold", random.randbytes(PART_BYTES)).status == 201
    nodes.assert_moved(
        metrics.SHIPPING_UP, metrics.SHIPPED, metrics.SHIPPED_BYTES, metrics.ORIGIN_REQUESTS,
        metrics.ORIGIN_SECONDS, metrics.ORIGIN_SENT_BYTES,
        metrics.PARTS_BYTES, metrics.EVICTED_PARTS, metrics.EVICTED_BYTES, metrics.FETCHED_PARTS, metrics.FETCHED_BYTES,
        metrics.CACHE_FETCHED_BYTES, by=lambda: nodes.get("n1", "cold"),
    )  # fmt: skip


def test_metrics_count_finalized_and_invalidated_deletions(nodes: WatchedNodes) -> None:
    def files(path: str) -> list[Path]:
        return [*nodes.archive.glob(f"objects/{path}=*")]

    def delete_in_origin() -> dict[Path, bytes]:
        path = f"deleted-{next(numbers)}"
        nodes.put("n1", path, b"body")
        wait_until(lambda: bool(files(path)) and not nodes.shipping()["pending"])
        before = {file: file.read_bytes() for file in files(path)}
        nodes.delete("n1", path)
        wait_until(lambda: not files(path))
        return before

    nodes.assert_moved(metrics.FINALIZED, by=delete_in_origin)
    nodes.assert_moved(
        metrics.INVALIDATED, by=lambda: [file.write_bytes(old) for file, old in delete_in_origin().items()]
    )


def test_metrics_show_an_origin_outage(nodes: WatchedNodes) -> None:
    away = nodes.archive.rename(nodes.root / "away")
    nodes.put("n1", "waits", b"body")
    nodes.assert_moved(
        metrics.UNSHIPPED, metrics.UNSHIPPED_BYTES, metrics.UNSHIPPED_OLDEST_SECONDS, metrics.SHIPPING_FAILURES,
        metrics.ORIGIN_RETRIES,
    )  # fmt: skip
    away.rename(nodes.archive)


def test_metrics_count_repeated_reads_of_a_part(nodes: WatchedNodes) -> None:
    parts_of_new(nodes, "local/hot")
    nodes.assert_moved(
        metrics.PARTS_HOT_READ_BYTES, by=lambda: [nodes.ask("n1", "GET", blob("local/hot")) for _ in range(3)]
    )


def test_metrics_count_corrupt_missing_and_deleted_parts(nodes: WatchedNodes) -> None:
    parts_of_new(nodes, "local/corrupt")[0].write_bytes(bytes(PART_BYTES))
    parts_of_new(nodes, "local/vanishes")[0].unlink()
    parts_of_new(nodes, "local/deleted")
    nodes.delete("n1", "local/deleted")
    nodes.assert_moved(
        metrics.SCRUB_PARTS, metrics.SCRUB_BYTES, metrics.SCRUB_POSITION, metrics.SCRUB_CORRUPT, metrics.SCRUB_REPAIRED,
        metrics.PARTS_CORRUPT, metrics.GC_MISSING, metrics.GC_FETCHED, metrics.PARTS_COLLECTED,
        metrics.PARTS_COLLECTED_BYTES, metrics.TOMBSTONES_COLLECTED,
    )  # fmt: skip


def test_metrics_count_damage_and_healing_around_a_node_outage(nodes: WatchedNodes) -> None:
    nodes.kill("n3")
    for path in ("local/row", "local/tombstone", *(f"local/missed-{number}" for number in range(20))):
        assert nodes.put("n1", path, b"body").status == 201
    nodes.delete("n1", "local/tombstone")
    for file in nodes.disk("n1").glob("*/registers.db"):
        with closing(sqlite3.connect(file, 60)) as database, database:
            database.execute("UPDATE registers SET body = x'00' WHERE path = 'local/row'")
    nodes.assert_moved(
        metrics.TOMBSTONES_WATCHED, metrics.TOMBSTONES_KEPT, metrics.SCRUB_ROWS, metrics.SCRUB_CORRUPT_ROWS,
        metrics.CORRUPT_ROWS, metrics.REGISTERS_LOST,
    )  # fmt: skip
    for file in parts_of_new(nodes, "local/beyond-repair", replicas=2):
        file.write_bytes(bytes(PART_BYTES))
    nodes.start("n3")
    nodes.assert_moved(
        metrics.HEALING_BEHIND, metrics.HEALING_HEALED, metrics.HEALING_ERRORS, metrics.REGISTERS_RECOVERED
    )
    nodes.assert_moved(
        metrics.READ_REPAIR_FOUND, metrics.READ_REPAIR_NOTICES, metrics.READ_REPAIR_STALE,
        by=lambda: nodes.ask("n1", "HEAD", blob("local/beyond-repair")),
    )  # fmt: skip


def test_metrics_show_the_recovery_of_a_lost_disk(nodes: WatchedNodes) -> None:
    for number in range(20):
        nodes.put("n1", f"local/kept-{number}")
    scrapes = []
    for _ in range(5):  # a node may catch up between two scrapes
        nodes.kill("n3")
        shutil.rmtree(nodes.disk("n3"))
        with ThreadPoolExecutor(1) as pool:
            starting = pool.submit(nodes.start, "n3")
            while not wait([starting], 0.05).done:
                with suppress(OSError):
                    scrapes.append(nodes.scrape("n3"))
        starting.result()
        if behind := [each for each in scrapes if re.search(rb"\namberio_rejoin_slots_behind [1-9]", each)]:
            break
    assert_moved(behind[0], metrics.REJOIN_SLOTS_BEHIND)
    nodes.assert_moved(metrics.REJOIN_PATHS)


def test_metrics_show_a_body_that_waits_for_a_quorum(nodes: WatchedNodes) -> None:
    nodes.kill("n2")
    nodes.kill("n3")
    with socket.create_connection(("127.0.0.1", nodes.ports["n1"])) as client:
        client.sendall(b"PUT /unknown/a HTTP/1.1\r\nhost: n1\r\ncontent-length: 1000000\r\n\r\nthe beginning")
        nodes.assert_moved(metrics.HTTP_UNREAD_BYTES)
