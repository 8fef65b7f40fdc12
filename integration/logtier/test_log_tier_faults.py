"""The log-authoritative tier on real nodes, while its origin, its disks, its log and its nodes fail."""

import contextlib
import random
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from pathlib import Path
from threading import Event

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from checker.verify import Options, verify
from impl.base import metrics
from impl.tests.moved import assert_moved, moved
from integration.support.cluster import running, wait_until
from integration.support.logged import Logged, contents, log_in_etcd, seq_of
from integration.support.registries import etcd_server, redis_server
from integration.support.s3_fixtures import refused
from tracegen.backends.spawning import free_ports

pytestmark = pytest.mark.deep
DURABLE = ("--appendonly", "yes", "--appendfsync", "always")


def flip_a_bit(file: Path, offset: int) -> None:
    content = bytearray(file.read_bytes())
    content[offset] ^= 1
    file.write_bytes(content)


def test_while_the_origin_is_down_writes_go_on_until_the_log_is_full(tmp_path: Path) -> None:
    with running(node := Logged(tmp_path, 1, settings={"bytes_max": 500_000, "fanout": 64})):
        s3, written = node.client(), {"first": random.randbytes(300_000)}
        s3.create_bucket(Bucket="logged")
        s3.put_object(Bucket="logged", Key="first", Body=written["first"])
        node.await_shipped()
        wait_until(lambda: node.status()["purged"] > 1)
        (tmp_path / "archive").rename(tmp_path / "away")
        (tmp_path / "archive").touch()
        with refused("SlowDown", 503):
            for number in range(20):
                s3.put_object(Bucket="logged", Key=f"k{number}", Body=(body := random.randbytes(60_000)))
                written[f"k{number}"] = body
        assert 5 < len(written) <= 11
        assert s3.get_object(Bucket="logged", Key="k0")["Body"].read() == written["k0"]
        wait_until(lambda: metrics.LOG_SHIPPING_ERRORS.name in moved(node.scrape()))
        lagging = node.scrape()
        assert_moved(lagging, metrics.LOG_LAG_BYTES, metrics.LOG_LAG_SECONDS, metrics.LOG_SHIPPING_ERRORS)
        assert_moved(lagging, metrics.LOG_HOT_BYTES)
        (tmp_path / "archive").unlink()
        (tmp_path / "away").rename(tmp_path / "archive")
        node.await_shipped()
        assert contents(s3) == written


def test_corruption_in_the_hot_tier_is_healed_and_corruption_in_the_origin_is_reported(tmp_path: Path) -> None:
    settings = {"hot_bytes": 10**8, "pool_bytes": 50_000, "fanout": 64}
    with running(node := Logged(tmp_path, 1, settings=settings, wal={"segment_bytes": 20_000})):
        s3, written = node.client(), {f"k{number}": random.randbytes(50_000) for number in range(8)}
        s3.create_bucket(Bucket="logged")
        for key, body in written.items():
            s3.put_object(Bucket="logged", Key=key, Body=body)
        node.await_shipped()
        node.kill("n1")
        flip_a_bit(node.disk("n1") / "hot/pages-000000000001.dat", 100)
        node.start("n1")
        wait_until(lambda: node.status()["applied"] == node.status()["last"])
        assert contents(s3) == written
        assert node.amberio("log", "drill").code == 0
        corrupt = max((tmp_path / "archive").rglob("*segment-*"), key=lambda file: file.stat().st_size)
        flip_a_bit(corrupt, 1000)
        drilled = node.amberio("log", "drill")
        assert drilled.code == 1 and "wal/segment-" in drilled.out and "NOT RESTORABLE" in drilled.out
        assert b"the restore drill has failed" in node.request("GET /_health").body
        assert_moved(node.scrape(), metrics.LOG_REBUILDS, metrics.LOG_DRILL_PROBLEMS)


@pytest.mark.parametrize("is_stale", [False, True], ids=["lost", "stale"])
def test_sorted_runs_survive_a_lost_or_stale_manifest(tmp_path: Path, is_stale: bool) -> None:
    def manifest() -> dict[Path, bytes]:
        return {file: file.read_bytes() for file in (tmp_path / "archive").rglob("manifest*")}

    def restart_with(files: dict[Path, bytes]) -> None:
        for file in manifest():
            file.unlink()
        for file, content in files.items():
            file.write_bytes(content)
        node.start("n1")

    with running(node := Logged(tmp_path, 1, settings={"fanout": 64})):
        s3, written = node.client(), {"key": random.randbytes(300_000)}
        s3.create_bucket(Bucket="logged")
        node.await_shipped()
        s3.put_object(Bucket="logged", Key="key", Body=written["key"])
        node.await_shipped()
        wait_until(lambda: node.status()["purged"] > 1)
        node.kill("n1")
        before_compaction = manifest()
        node.settings = {"fanout": 2}
        node.start("n1")
        wait_until(lambda: node.status()["runs"] <= 2 and not any((tmp_path / "archive").rglob("segment-0000000001-*")))
        node.kill("n1")
        runs, newest = list((tmp_path / "archive").rglob("level-*")), manifest()
        node.settings = {"fanout": 64}  # or it would fail to compact the missing runs, and get no further
        restart_with(before_compaction if is_stale else {})
        wait_until(lambda: "no run is deleted" in node.log("n1") or not all(map(Path.exists, runs)))
        assert runs and all(map(Path.exists, runs))
        node.kill("n1")
        restart_with(newest)
        assert contents(s3) == written


@contextlib.contextmanager
def three_nodes(root: Path, backend: str) -> Iterator[tuple[Logged, Callable[[], AbstractContextManager[None]]]]:
    """Yield a cluster in which n3 is a follower, and a context manager that stops its etcd for a block."""
    common = {"followers": ["n3"], "backend": backend, "hot_bytes": 5000, "trace_file": str(root / "log.ndjson")}
    common |= {"follower_lag_s": 600}
    ports = free_ports(2)
    with contextlib.ExitStack() as log:

        @contextlib.contextmanager
        def outage() -> Iterator[None]:
            log.close()
            yield
            log.enter_context(etcd_server(root, ports=ports))

        if backend == "redis":
            common |= {"url": log.enter_context(redis_server(root, *DURABLE)).url}
        else:
            common |= {"etcd": {"endpoints": list(log.enter_context(etcd_server(root, ports=ports)).endpoints)}}
        with running(nodes := Logged(root, 3, settings=common)):
            yield nodes, outage


@pytest.mark.parametrize("backend", ["etcd", "redis"])
def test_no_increment_is_lost_and_the_past_stays_while_the_shipper_is_killed(tmp_path: Path, backend: str) -> None:
    """Clients increment a counter through all nodes. What each wrote must be there at its sequence number, for ever;
    and TLC must accept what the nodes did.
    """
    values: dict[int, int] = {}
    is_over = Event()

    def increment(node: str) -> None:
        s3 = nodes.client(node)
        while not is_over.wait(0.02):
            with contextlib.suppress(ClientError, BotoCoreError):
                found = s3.get_object(Bucket="logged", Key="counter")
                value = int(found["Body"].read()) + 1
                written = s3.put_object(Bucket="logged", Key="counter", Body=b"%d" % value, IfMatch=found["ETag"])
                values[seq_of(written)] = value

    def await_progress() -> None:
        count = len(values)
        wait_until(lambda: len(values) > count + 10)

    with three_nodes(tmp_path, backend) as (nodes, outage), ThreadPoolExecutor(3) as clients:
        nodes.client().create_bucket(Bucket="logged")
        nodes.client().put_object(Bucket="logged", Key="counter", Body=b"0")
        running_clients = [clients.submit(increment, name) for name in nodes.names]
        try:
            await_progress()
            shipper = next(name for name in nodes.names if nodes.status(name)["role"] == "shipper")
            term = nodes.status()["term"]
            nodes.kill(shipper)
            wait_until(lambda: nodes.status("n3")["term"] > term)
            await_progress()
            nodes.start(shipper)
            if backend == "etcd":
                follower = nodes.client("n3", min_seq=max(values))
                follower.head_object(Bucket="logged", Key="counter")
                with outage():
                    with refused("ServiceUnavailable"):
                        nodes.client(shipper).get_object(Bucket="logged", Key="counter")
                    assert follower.head_object(Bucket="logged", Key="counter"), "it need not ask the log"
            await_progress()
        finally:
            is_over.set()
        assert [each.result() for each in running_clients] == [None] * 3
        in_order = [values[seq] for seq in sorted(values)]
        assert in_order == sorted(set(in_order))
        nodes.await_shipped()
        for place, seq in enumerate(sorted(values)[::4]):
            past = nodes.client(nodes.names[place % 3], at_seq=seq)
            assert int(past.get_object(Bucket="logged", Key="counter")["Body"].read()) == values[seq]
        assert nodes.json("log", "drill")["problems"] == []
    nodes.write_run()
    verdict = verify(tmp_path, Options(jvms=1))
    assert verdict.status == "accepted", verdict


def test_a_follower_outside_the_cluster_catches_up_to_the_requested_sequence_number(tmp_path: Path) -> None:
    (tmp_path / "follower").mkdir()
    same_origin = {"archive": {"directory": {"path": tmp_path / "archive"}}}
    with log_in_etcd(tmp_path) as settings, running(primary := Logged(tmp_path, 1, settings=settings)):
        follower = Logged(tmp_path / "follower", 1, more=same_origin, settings=settings | {"followers": ["n1"]})
        s3 = primary.client()
        s3.create_bucket(Bucket="logged")
        s3.put_object(Bucket="logged", Key="shipped", Body=b"old")
        primary.await_shipped()
        with running(follower):
            seq = seq_of(s3.put_object(Bucket="logged", Key="new", Body=b"new"))
            assert contents(follower.client(min_seq=seq)) == {"new": b"new", "shipped": b"old"}
            assert follower.status()["role"] == "follower"


def test_only_one_of_two_nodes_with_different_etcd_clusters_serves(tmp_path: Path) -> None:
    for name in "ab":
        (tmp_path / name).mkdir()
    with log_in_etcd(tmp_path / "a") as first, log_in_etcd(tmp_path / "b") as second:
        nodes = Logged(tmp_path, 2, settings=first, per_node={"n2": {"log": second}})
        nodes.more = {"log": {"low_water_mark": "manual"}}  # an origin with entries refuses any empty log
        with running(nodes):
            wait_until(lambda: any(nodes.request("PUT /logged", at=at).status == 200 for at in nodes.names))
            found = {nodes.request("GET /logged", at=at).status: at for at in nodes.names}
            assert found.keys() == {200, 503}
            refusal = nodes.request("PUT /logged", at=found[503])
            assert refusal.status == 503 and b"log.etcd.endpoints" in refusal.body

            nodes.json("log", "release", nodes.status(found[200])["last"], at=found[200])
            nodes.await_shipped(found[200])
            report = nodes.amberio("doctor", "--config", nodes.config(found[503]), "--node", found[503], "--json")
            assert [each["severity"] for each in report.json if each["check"] == "log"] == ["error"]

            nodes.stop(found[503])
            nodes.per_node[found[503]] = {"log": first if found[200] == "n1" else second}
            nodes.start(found[503])
            wait_until(lambda: nodes.request("GET /logged", at=found[503]).status == 200)
