"""Settings that safety depends on are agreed by the cluster, and a node that differs does not serve."""

import asyncio
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from ci.reference.configuration import keys as documented_keys
from impl.base.environment import RealDisk
from impl.base.errors import PeerError
from impl.cluster.peers import Peers
from impl.cluster.wire import DiskGeneration
from impl.node.startup.settings_record import Presenting, SettingsRecord, has_confirmed_settings
from impl.protocol.upgrade import NEWEST
from impl.storage.layout import AGREED_SETTINGS
from integration.support.cluster import Nodes, running, wait_until
from integration.support.logged import Logged, contents, log_in_etcd

MAY_DIFFER = {
    "compared by the cluster's record or its id, or by the handshake's proof": """
        initial_cluster.nodes[]: node_id rack added weight
        initial_cluster.nodes[].disks[]: weight
        registry: namespace
        initial_cluster.replication: factor min_write_replicas total_slots
        auth: cluster_secret other_secret
    """,
    "read only while a cluster is created; its nodes then follow the highest (impl/protocol/upgrade.py)": """
        : initial_cluster_version
    """,
    "master keys change one node at a time, by their own protocol (impl/keys/cluster_keys.py)": """
        encryption.keys[]: name secret
    """,
    "recorded with each body, so every node can read what another has coded": """
        : erasure_data_blocks erasure_parity_blocks enable_erasure_coding
        storage.erasure: data_blocks parity_blocks
        bodies: backend replication
        bodies.rs: k m
        bodies.lrc: k local global
        bodies.rules[]: prefix backend replication
        bodies.rules[].rs: k m
        bodies.rules[].lrc: k local global
    """,
    "a change waits in its outbox for a node that has the target": """
        s3.rules.targets[]: kind name accounts url path ca_file token region access_key_id secret_access_key
        s3.rules.targets[]: allow_http allow_unordered
    """,
    "each node tests the default origin by itself, and stops only its own writes": """
        archive: allow_unsafe
    """,
    "the node's own route to a service, and its credentials there": """
        archive.s3: endpoint allow_http region addressing connect_s read_s
        archive.s3: sse sse_kms_key_id requester_pays
        archive.s3.credentials: access_key_id secret_access_key session_token
        registry: backend timeout_s
        registry.gossip: transport seeds
        registry.redis: url username password ca_file
        registry.etcd: endpoints username password ca_file certificate_file key_file
        log.etcd: endpoints username password ca_file certificate_file key_file maintain
        routes: NODE
        encryption.vault: address token token_file mount namespace ca_file timeout_s
        log: password
    """,
    "the node's own disks, addresses and certificates": """
        : storage_root storage_backend log_directory
        storage: path engine memory_bytes_max
        initial_cluster.nodes[]: bind_addr advertise_addr tls_bind_addr grpc_bind_addr nbd_bind_addr iscsi_bind_addr
        initial_cluster.nodes[]: nvme_bind_addr peer_bind_addr peer_advertise_addr
        initial_cluster.nodes[].disks[]: path
        tls: certificate_file key_file
        volumes.tls: certificate_file key_file ca_file
        peer_tls: certificate_file key_file ca_file
        log: directory
        cache: directory
        storage.wal: sync segment_bytes compression
    """,
    "what the node records about itself": """
        trace: enabled directory verify_every_s share bytes_max
        logging: format level access_every
        opentelemetry: endpoint sample_ratio
        audit: events_max objects directory
        volumes: trace_file
        log: trace_file
        cache: trace_file
        site: recovered_ms url endpoint region
        site: sse sse_kms_key_id requester_pays
    """,
    "which requests this node admits, and how it answers them; no other node relies on that": """
        limits: read_leases
        site: signed_since_ms
        s3: region domains website_domains credentials_file simple_keys enabled anonymous customer_keys_without_tls
        s3: signature_v2 part_bytes_min
        grpc: enabled
        catalog: enabled
        sharing: enabled
        native: anonymous
        access: trusted_proxies oidc_issuers anonymous_from_network
        monitoring: anonymous
        volumes: anonymous waits_for_origin
        volumes.chap[]: user secret target_secret
        log: followers follower_lag_s
    """,
    "a pace, a size or a timeout: a difference makes requests slow or fail, but not wrong": """
        jobs: key_rotation upload_metrics
        archive: lag_bytes_max lag_s_max ship_concurrency quarantine_retry_s
        limits: header_bytes_max request_line_bytes_max object_bytes_max connections_max connections_per_address_max
        limits: requests_max idle_s header_s body_stall_s write_stall_s slow_bytes_min unread_bytes_max lame_duck_s
        limits: drain_s request_s cache_bytes uploads_bytes_max downloads_bytes_max
        limits: documents_wait_s documents_bytes_max worker_bytes_max worker_s workers_max
        healing: enabled every_s parts_every_s parts_grace_s scrub_bytes_per_s scrub_row_bytes_per_s
        healing: tombstones_every_s
        bodies: repair_bytes_per_s
        s3.rules: lifecycle_every_s access_logs_every_s deliver_every_s backlog_max
        grpc: calls_max message_bytes_max
        volumes: cache_bytes timeout_s collect_every_s
        log: timeout_s bytes_max lease_s ship_every_s segment_bytes ship_concurrency trim_after_s fanout drill_every_s
        log: hot_bytes pool_bytes
        init_scan: page_size
        recovery: lease_s every_s volumes_every_s verify_every_s
        advanced: piece_bytes write_buffer_bytes scan_bytes_max scan_deletions_max long_head_bytes list_page_paths
        advanced: head_versions_max
        advanced: seek_page_paths versions_page_paths scan_page_rows job_page_rows verify_page_rows repair_batch
        advanced: local_slots_batch remote_slots_batch parts_batch stripes_batch conversion_batch delivery_batch
        advanced: commit_batch checkpoint_batch rounds_batch read_concurrency job_concurrency heal_concurrency
        advanced: part_concurrency delivery_concurrency lifecycle_concurrency path_queue_max peer_queue_max
        advanced: accept_queue_max commit_queue_max read_queue_max replica_lag_bytes_max leases_max lease_bytes_max
        advanced: read_leases_max read_repairs_max hints_max shipment_timers_max grace_timers_max shard_timers_max
        advanced: recent_parts_max checksum_block_bytes checksum_parts_max shard_lookups_max eviction_failures_max
        advanced: cache_row_bytes_max hot_pieces_bytes_max
        limits: http_workers
        advanced: receiver_wait_s scrub_checkpoint_s cache_read_ahead_blocks cache_memory_bytes cache_generations_max
        advanced: cache_metadata_bytes_min
        cache: size_bytes
    """,
}
"""The settings that nodes need not agree on, by reason. Each line has a section, and keys in it."""


def test_every_setting_is_either_agreed_or_has_a_reason_to_differ() -> None:
    lines = (line.strip().partition(": ") for text in MAY_DIFFER.values() for line in text.splitlines())
    local = {f"{section}.{key}".lstrip(".") for section, _, keys in lines for key in keys.split()}
    others = {key.name for key in documented_keys() if not key.is_agreed}
    assert others == local, "declare a new setting Agreed, or add it to MAY_DIFFER"


@pytest.mark.parametrize(
    ("starts", "agreeing", "is_disputed", "serves"),
    [
        ("a", {}, False, False),
        ("a", {"n2": False}, False, True),
        ("aa", {}, False, False),
        ("aa", {"n2": False}, False, True),
        ("ab", {"n2": False}, False, False),
        ("ab", {"n2": False, "n3": False}, False, True),
        ("ab", {"n2": True}, False, True),
        ("Aa", {}, False, True),
        ("Aa", {}, True, False),
        ("Aa", {"n2": False}, True, True),
        ("Ab", {}, False, False),
        ("Ab", {"n2": False}, False, False),
        ("Ab", {"n2": False, "n3": False}, False, True),
        ("Ab", {"n2": True}, False, True),
        ("Aba", {"n2": False}, False, False),
        ("Aba", {"n2": True}, False, True),
        ("ABb", {}, False, True),
    ],
)
def test_a_node_serves_only_with_values_that_the_cluster_has(
    starts: str, agreeing: dict[str, bool], is_disputed: bool, serves: bool, tmp_path: Path
) -> None:
    """`starts` has the value at each start of one of three nodes, in upper case if it was confirmed."""
    for value in starts:
        record = SettingsRecord({tmp_path: RealDisk()}, {"key": value.lower()})
        record.present()
        if value.isupper():
            record.confirm()
    assert record.may_serve(("n2", "n3"), agreeing, is_disputed) == serves


def test_a_new_node_does_not_count_in_the_majorities_for_two_values_of_a_setting(tmp_path: Path) -> None:
    def start(node: str, region: str) -> SettingsRecord:
        record = SettingsRecord({tmp_path / node: RealDisk()}, {"s3.region": region})
        record.present()
        return record

    start("n2", "east")
    assert start("n1", "east").may_serve(("n2", "n3"), agreeing={"n2": False}, is_disputed=False)
    assert not start("n2", "west").may_serve(("n1", "n3"), agreeing={"n3": False}, is_disputed=True)
    assert not has_confirmed_settings(tmp_path / "n2", RealDisk())


def test_a_removed_setting_in_the_record_of_an_earlier_release_is_no_change(tmp_path: Path) -> None:
    (tmp_path / AGREED_SETTINGS).write_text('{"values": {"key": "a", "log.address": "None"}, "is_withdrawn": false}')
    assert SettingsRecord({tmp_path: RealDisk()}, {"key": "a"}).may_serve(("n2", "n3"), {}, is_disputed=False)


@pytest.mark.parametrize(
    ("polls", "agreeing"),
    [("11", ""), ("11 11", "ab"), ("1- 1- -1 -1", "b"), ("11 21", "b"), ("11 21 21", "ab"), ("1- S-", "a")],
)
def test_new_values_count_only_while_peers_present_them_together(polls: str, agreeing: str) -> None:
    """Each poll has the numbers of the links to the peers a and b. `-`: there is none. `S`: the peer serves."""
    links: dict[str, str] = {}

    async def ask_disk_generation(node: str, timeout_s: float) -> DiskGeneration:
        if links[node] == "-":
            raise PeerError("no link")
        return DiskGeneration(1, {}, links[node] == "S", NEWEST, None)

    presenting, peers = (
        Presenting(),
        cast(Peers, SimpleNamespace(ask_disk_generation=ask_disk_generation, link_to=links.get)),
    )
    for poll in polls.split():
        links.update(zip("ab", poll, strict=True))
        asyncio.run(presenting.poll(peers, "ab", 1))
    assert presenting.agreeing.keys() == set(agreeing)


@dataclass
class Reconfigured(Nodes):
    """A cluster whose nodes take the current `day_s` when they start. A start waits only for any HTTP response."""

    day_s: int = 1
    waits_for_peers: bool = False

    def sections(self) -> dict[str, object]:
        return {"s3": {"rules": {"lifecycle_day_s": self.day_s}}}

    def health(self, node: str) -> str:
        try:
            return self.ask(node, "GET", "/_/api/v1/healthz").body.decode()
        except OSError:
            return ""

    def await_serving(self) -> None:
        wait_until(lambda: all('"ok"' in self.health(node) for node in self.names))

    def _responds(self, node: str) -> bool:
        return bool(self.health(node))


@pytest.mark.deep
def test_a_node_that_differs_does_not_serve_until_all_have_changed(tmp_path: Path) -> None:
    """With one replica, a node needs no link to serve its own slots."""
    with running(nodes := Reconfigured(tmp_path, 2, replication={"factor": 1})):
        nodes.await_serving()
        own = next(path for path in "abcdefgh" if nodes.replicas(path) == ["n1"])
        nodes.stop("n1")
        nodes.day_s = 2
        nodes.start("n1")
        both = "s3.rules.lifecycle_day_s is 2.0 on n1 but 1.0 on n2"
        wait_until(lambda: all(both in nodes.log(node) for node in nodes.names))
        nodes.stop("n2")
        wait_until(lambda: "the same values of s3.rules.lifecycle_day_s" in nodes.log("n1"))
        assert "s3.rules.lifecycle_day_s" in nodes.health("n1") and nodes.put("n1", own).status == 503
        nodes.start("n2")
        nodes.await_serving()
        assert nodes.put("n2", own).status == 201


@pytest.mark.deep
def test_a_node_that_starts_alone_with_other_values_serves_only_on_the_word_of_an_operator(tmp_path: Path) -> None:
    with running(nodes := Reconfigured(tmp_path, 2, replication={"factor": 1})):
        nodes.await_serving()
        nodes.close()
        nodes.day_s = 2
        nodes.start("n1")
        wait_until(lambda: "the same values of" in nodes.log("n1"))
        assert "is 2.0 here but 1.0 in the cluster" in nodes.log("n1") and "NotReady" in nodes.health("n1")
        nodes.stop("n1")
        subprocess.run([*nodes.command("n1"), "--accept-settings"], check=True)
        nodes.start("n1")
        wait_until(lambda: '"ok"' in nodes.health("n1"))


@pytest.mark.deep
def test_a_cluster_grows_only_once_its_log_is_shared(tmp_path: Path) -> None:
    add = ("members", "add", "n2", "--address", "127.0.0.1:1")
    with running(nodes := Logged(tmp_path, 1)):
        nodes.request("PUT /logged")
        nodes.request("PUT /logged/k", b"kept")
        assert "log.backend is file" in str(nodes.amberio(*add))
        nodes.await_shipped()
        nodes.stop("n1")
        with log_in_etcd(tmp_path) as nodes.settings:
            subprocess.run(
                [sys.executable, "-m", "impl.server", "log", "reseed", "--conf", nodes.config("n1")], check=True
            )
            nodes.start()
            assert contents(nodes.client()) == {"k": b"kept"}
            nodes.list_added("n2")
            assert nodes.amberio(*add).code == 0
