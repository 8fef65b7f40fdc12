"""`amberio doctor` finds each problem that it is meant to, and nothing where there is none."""

import os
import resource
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

import pytest
from redis import Redis

from impl.api.admin import findings
from impl.base import metrics
from impl.server.doctor.machine import check_latency, check_mount, mount_of
from impl.tests.moved import assert_moved
from integration.support import moto_server, presets
from integration.support.amberio_command import CommandResult
from integration.support.attached import ORIGIN_SECRET, attached
from integration.support.cluster import PROGRAM, SECRET, Nodes, running, wait_until
from integration.support.disks import fill
from integration.support.moto_server import Moto
from integration.support.packages import need
from integration.support.registries import PASSWORD, USER, etcd_server, lock_etcd, redis_server
from integration.support.tls import of_an_authority
from tracegen.backends.spawning import free_ports
from tracegen.core.certificates import authority, signed

OF_THIS_MACHINE = ("disks", "fsync", "files")
"""The checks whose findings depend on the machine that runs the tests."""


@dataclass(frozen=True)
class Report:
    code: int
    findings: list[dict[str, str]]

    def has(self, check: str, severity: str, *texts: str, node: str = "n1") -> bool:
        """Return whether a finding with this node, check and severity has all `texts` in its text or remedy."""
        wanted = {"node": node, "check": check, "severity": severity}
        found = (f"{each['text']} {each['remedy']}" for each in self.findings if wanted.items() <= each.items())
        return any(all(text in each for text in texts) for each in found)

    @property
    def problems(self) -> list[dict[str, str]]:
        return [each for each in self.findings if each["remedy"] and each["check"] not in OF_THIS_MACHINE]


def report_of(ended: CommandResult) -> Report:
    """Return doctor's report, after asserting that it has no secret, the right exit code and all remedies."""
    assert not any(secret in ended.out + ended.err for secret in (SECRET, ORIGIN_SECRET, PASSWORD, "PRIVATE KEY"))
    severities = {each["severity"] for each in ended.json}
    assert ended.code == (1 if "error" in severities else 2 if "unchecked" in severities else 0)
    assert all(bool(each["remedy"]) == (each["severity"] not in ("ok", "skipped")) for each in ended.json)
    return Report(ended.code, ended.json)


def before_start(nodes: Nodes, node: str = "n1") -> Report:
    return report_of(nodes.amberio("doctor", "--config", nodes.config(node), "--node", node, "--json"))


def in_a_process(nodes: Nodes, *prefix: str) -> Report:
    command = [*prefix, *PROGRAM, "doctor", "--config", str(nodes.config("n1")), "--node", "n1", "--json"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120)
    return report_of(CommandResult(done.returncode, done.stdout, done.stderr))


def while_running(nodes: Nodes, *options: str) -> Report:
    return report_of(nodes.amberio("doctor", "--json", *options))


@pytest.fixture(scope="module")
def cloud() -> Iterator[Moto]:
    with moto_server.running() as started:
        started.client.create_bucket(Bucket="archive")
        yield started


@pytest.fixture
def moto(cloud: Moto) -> Moto:
    cloud.reset()
    return cloud


# -- the machine


def test_doctor_leaves_no_files_behind(tmp_path: Path) -> None:
    report = before_start(Nodes(tmp_path, 1))
    assert report.problems == [] and report.has("configuration", "ok") and report.has("clocks", "skipped")
    assert any("fsync takes" in each["text"] for each in report.findings)
    assert [file.name for file in tmp_path.rglob("*")] == ["n1.yaml"]


def test_each_remedy_is_printed_below_its_finding(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path, 1, disk_names=("a", "b"))
    lines = nodes.amberio("doctor", "--config", nodes.config("n1")).out.splitlines()
    (at,) = (at for at, line in enumerate(lines) if "are on one device" in line)
    assert lines[at].split()[:3] == ["n1", "disks", "warning"] and "remedy: give each disk" in lines[at + 1]


def test_after_an_error_in_the_configuration_the_rest_is_unchecked(tmp_path: Path) -> None:
    report = before_start(Nodes(tmp_path, 1, replication={"factor": 3}))
    assert report.has("configuration", "error", "factor is 3", "use 1") and report.has("configuration", "unchecked")


@pytest.mark.deep
def test_a_new_cluster_secret_is_an_error_if_it_drops_a_master_key_in_use(tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 1, preset=presets.ADMINISTERED)) as nodes:
        nodes.request("PUT /bucket")
        assert nodes.request("PUT /bucket/k", b"x", x_amz_server_side_encryption="AES256").status == 200
        nodes.more = {"auth": {"cluster_secret": "another-cluster-secret"}}
        assert before_start(nodes).has("configuration", "error", "master key", "default")
        assert while_running(nodes).has("configuration", "error", "master key", "default")
        nodes.more = {"auth": {"cluster_secret": "another-cluster-secret", "other_secret": SECRET}}
        assert before_start(nodes).has("configuration", "ok")


@pytest.mark.deep
def test_a_retired_master_key_may_be_dropped(tmp_path: Path) -> None:
    quick = {"encryption": {"rotation_grace_s": 0.1}}
    with running(Nodes(tmp_path, 1, preset=presets.ADMINISTERED, more=quick)) as nodes:
        nodes.request("PUT /bucket")
        assert nodes.request("PUT /bucket/k", b"x", x_amz_server_side_encryption="AES256").status == 200
        nodes.stop("n1")
        nodes.more = {**nodes.more, "auth": {"cluster_secret": "another-cluster-secret", "other_secret": SECRET}}
        nodes.start()
        assert nodes.amberio("encryption", "rotate").code == 0
        nodes.more = {**nodes.more, "auth": {"cluster_secret": "another-cluster-secret"}}
        wait_until(lambda: before_start(nodes).has("configuration", "ok"))


def test_a_check_that_hangs_is_unchecked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(findings, "CHECK_S", 0.5)
    os.mkfifo(pipe := tmp_path / "pipe", 0o600)
    writer = os.open(pipe, os.O_RDWR)
    try:
        assert before_start(Nodes(tmp_path, 1, s3={"credentials_file": pipe})).has(
            "configuration", "unchecked", "0.5 s"
        )
    finally:
        pipe.unlink()
        os.close(writer)


def test_a_disk_path_that_is_not_a_directory_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    assert before_start(Nodes(tmp_path, 1, disks={"n1": tmp_path / "file/n1"})).has("disks", "error", "Not a directory")


@pytest.mark.parametrize("name", ["bind_addr", "peer_bind_addr"])
def test_a_bind_address_of_another_machine_is_an_error(tmp_path: Path, name: str) -> None:
    node = {"node_id": "n1", "bind_addr": "127.0.0.1:8080", "disks": [{"path": "n1"}], name: "192.0.2.1:8081"}
    report = before_start(Nodes(tmp_path, 1, more={"initial_cluster": {"nodes": [node]}}))
    assert report.has("configuration", "error", f"{name} 192.0.2.1:8081 is not an address of this machine")


@pytest.mark.gate
def test_missing_emptied_and_unusable_new_disks_are_errors(tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 1, disk_names=("a", "b", "c"))) as nodes:
        home = nodes.disk("n1")
    for name in "bc":
        (home / name).rename(tmp_path / name)
    (home / "c").mkdir()
    (home / "d").touch()
    nodes.disk_names = ("a", "b", "c", "d/new")
    report = before_start(nodes)
    assert report.has("disks", "error", "disk 2", "does not exist")
    assert report.has("disks", "error", "disk 3", "is empty")
    assert report.has("disks", "error", "d/new", "Not a directory")


@pytest.mark.deep
def test_a_node_is_in_its_cluster_after_a_disk_is_added_to_the_configuration(tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 2, disk_names=("a",))) as nodes:
        nodes.disk_names = ("a", "b")
        assert before_start(nodes).has("peers", "ok", "n2")


@pytest.mark.gate
def test_a_disk_that_has_failed_in_a_running_node_is_an_error(tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 1, disk_names=("a", "b"), preset=presets.ADMINISTERED)) as nodes:
        (nodes.disk("n1") / "b").rename(tmp_path / "b")
        wait_until(lambda: nodes.amberio("disk", "list").code == 1)
        report = while_running(nodes)
    assert report.code == 1 and report.has("disks", "error", "disk 2", "amberio disk replace n1 2")


@pytest.mark.gate
def test_a_tmpfs_full_or_read_only_disk_is_an_error(tmp_path: Path, small_disk: Path) -> None:
    nodes = Nodes(tmp_path, 1, disks={"n1": small_disk})
    report = before_start(nodes)
    assert report.has("fsync", "error", "tmpfs", "reboot") and report.has("disks", "error", "GiB are free")
    fill(small_disk)
    assert before_start(nodes).has("disks", "error", "No space left")
    subprocess.run(["mount", "-o", "remount,ro", small_disk], check=True)
    assert before_start(nodes).has("disks", "error", "Read-only")


@pytest.mark.gate
def test_root_cannot_tell_what_the_owner_of_a_disk_may_do(tmp_path: Path) -> None:
    (disk := tmp_path / "disk").mkdir()
    os.chown(disk, 10001, 10001)
    assert before_start(Nodes(tmp_path, 1, disks={"n1": disk})).has("disks", "unchecked", "user 10001")


MOUNTS = r"""21 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw
30 21 0:40 / /srv rw - tmpfs none rw
31 30 8:17 / /srv rw,noatime - xfs /dev/sdb1 rw,attr2
32 31 8:33 / /srv/fast\040disk rw - ext4 /dev/sdc1 rw,nobarrier
33 31 0:50 / /srv/shared rw shared:7 - nfs4 filer:/export rw,vers=4.2
34 21 0:51 / /container rw - overlay overlay rw,lowerdir=/a,upperdir=/b"""


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/srv/n1", []),
        ("/srv/shared-not", []),
        ("/srv/fast disk/n1", [("error", "nobarrier")]),
        ("/srv/shared/n1", [("warning", "nfs4")]),
        ("/container/n1", [("warning", "overlay")]),
    ],
)
def test_a_file_system_that_may_lose_synced_writes_is_reported(path: str, expected: list[tuple[str, str]]) -> None:
    found = list(check_mount(Path(path), mount_of(Path(path), MOUNTS)))
    for finding, (severity, text) in zip(found, expected, strict=True):
        assert finding.severity == severity and text in finding.text


@pytest.mark.parametrize(("median_s", "severity"), [(1e-6, "warning"), (1e-4, "ok"), (0.01, "ok"), (0.2, "warning")])
def test_an_fsync_is_neither_too_slow_nor_too_fast(median_s: float, severity: str) -> None:
    assert check_latency(Path("/srv"), median_s).severity == severity


def test_a_file_limit_below_the_configured_connections_is_a_warning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hard = 4096
    monkeypatch.setattr(resource, "getrlimit", lambda _: (1024, hard))
    report = before_start(Nodes(tmp_path, 1, limits={"connections_max": hard}))
    assert report.has("files", "warning", f"LimitNOFILE={hard + 1024}")
    assert before_start(Nodes(tmp_path, 1, limits={"connections_max": hard - 1024})).has("files", "ok")


# -- certificates


def with_tls(root: Path, files: dict[str, Path]) -> Nodes:
    return Nodes(root, 1, preset=presets.ADMINISTERED, listeners=("tls",), more={"tls": files})


@pytest.mark.parametrize(
    ("address", "days", "expected"),
    [
        ("127.0.0.1", 100, None),
        ("127.0.0.1", 10, ("warning", "expires on")),
        ("127.0.0.1", -0.5, ("error", "expired on")),
        ("10.0.0.1", 100, ("warning", "not for 127.0.0.1")),
    ],
)
def test_the_dates_and_names_of_a_certificate_are_checked(
    address: str, days: float, expected: tuple[str, str] | None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    issuer = authority(tmp_path, "ca")
    monkeypatch.setenv("AWS_CA_BUNDLE", str(issuer.certificate_file))
    report = before_start(with_tls(tmp_path, signed(tmp_path, "node", issuer, [address], timedelta(days=days))))
    assert len(report.problems) == bool(expected) and report.has("certificates", *expected or ("ok",))


def test_an_untrusted_authority_and_an_exposed_or_mismatched_key_are_reported(tmp_path: Path) -> None:
    files = signed(tmp_path, "node", authority(tmp_path, "ca"), ["127.0.0.1"])
    nodes = with_tls(tmp_path, files)
    assert before_start(nodes).has("certificates", "warning", "does not trust", "intermediate")
    files["key_file"].chmod(0o644)
    assert before_start(nodes).has("certificates", "error", "mode 0644", "chmod 600")
    shutil.copy(tmp_path / "ca.key", files["key_file"])
    assert before_start(nodes).has("certificates", "error", "not the key")


def test_a_peer_certificate_from_another_authority_is_an_error(tmp_path: Path) -> None:
    files = of_an_authority(tmp_path, "ours") | {"ca_file": authority(tmp_path, "other").certificate_file}
    report = before_start(Nodes(tmp_path, 1, listeners=("peer",), more={"peer_tls": files}))
    assert report.has("certificates", "error", "nodes would refuse it")


@pytest.mark.deep
def test_a_renewed_certificate_counts_once_it_is_reloaded(tmp_path: Path) -> None:
    issuer = authority(tmp_path, "ca")
    with running(with_tls(tmp_path, signed(tmp_path, "node", issuer, ["127.0.0.1"], timedelta(days=1)))) as nodes:
        assert_moved(nodes.scrape(), metrics.CERTIFICATE_EXPIRY)
        before_s = nodes.total(series := 'certificate_expiry_time_seconds{section="tls"}')
        signed(tmp_path, "node", issuer, ["127.0.0.1"], timedelta(days=101))
        assert while_running(nodes).has("certificates", "warning", "still uses", "amberio cluster reload")
        assert nodes.total(series) == before_s
        nodes.json("cluster", "reload")
        assert not while_running(nodes).has("certificates", "warning", "still uses")
        assert round((nodes.total(series) - before_s) / 86_400) == 100


# -- the origin, the registry and the log


def with_exclusive_origin(root: Path, endpoint: str, bucket: str = "archive") -> Nodes:
    key = {"access_key_id": "key", "secret_access_key": ORIGIN_SECRET}
    s3 = {"bucket": bucket, "endpoint": endpoint, "allow_http": True, "credentials": key}
    return Nodes(root, 1, more={"archive": {"archive_type": "s3", "s3": s3}})


def test_an_origin_that_ignores_a_condition_is_reported_and_left_empty(moto: Moto, tmp_path: Path) -> None:
    report = before_start(with_exclusive_origin(tmp_path, moto.url))
    assert report.has("origins", "warning", "ignores CompleteMultipartUpload If-Match") and report.has("clocks", "ok")
    assert "Contents" not in moto.client.list_objects_v2(Bucket="archive")
    assert "Uploads" not in moto.client.list_multipart_uploads(Bucket="archive")


def test_an_unusable_origin_is_an_error(moto: Moto, tmp_path: Path) -> None:
    nowhere = f"http://127.0.0.1:{free_ports(1)[0]}"
    assert before_start(with_exclusive_origin(tmp_path, nowhere.replace("//", f"//user:{PASSWORD}@"))).code
    assert before_start(with_exclusive_origin(tmp_path, nowhere)).has("origins", "error", "cannot be reached")
    assert before_start(with_exclusive_origin(tmp_path, moto.url, "missing")).has(
        "origins", "error", "create the bucket"
    )
    moto.trouble = lambda request: "refuse" if request["REQUEST_METHOD"] == "PUT" else None
    assert before_start(with_exclusive_origin(tmp_path, moto.url)).has(
        "origins", "error", "InvalidAccessKeyId", "PutObject"
    )
    moto.trouble = lambda request: "fail" if request["REQUEST_METHOD"] == "PUT" else None
    assert before_start(with_exclusive_origin(tmp_path, moto.url)).has("origins", "error", "500")


def test_an_origin_directory_with_foreign_files_is_an_error(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path, 1, more={"archive": presets.DIRECTORY_ARCHIVE})
    assert before_start(nodes).problems == []
    (tmp_path / "archive/holiday.jpg").touch()
    assert before_start(nodes).has("origins", "error", "holiday.jpg", "empty directory")


@pytest.mark.gate
def test_a_registry_and_a_log_in_redis_are_checked(tmp_path: Path) -> None:
    with redis_server(tmp_path, "--requirepass", PASSWORD, "--appendonly", "yes") as redis:

        def with_password(password: str) -> Nodes:
            login = {"url": redis.url, "password": password}
            log = {"backend": "redis", "buckets": ["logged"], **login}
            more = {"registry": {"backend": "redis", "redis": login}, "log": log, "archive": presets.DIRECTORY_ARCHIVE}
            return Nodes(tmp_path, 1, more=more)

        assert before_start(with_password(PASSWORD)).has("log", "error", "appendfsync", "set it to always")
        with Redis.from_url(redis.url, password=PASSWORD) as client:
            client.config_set("appendfsync", "always")
        report = before_start(with_password(PASSWORD))
        assert report.has("registry", "ok", "no cluster yet") and report.has("log", "ok")
        report = before_start(with_password("wrong"))
        assert report.has("registry", "error", "password") and report.has("log", "error")
    report = before_start(with_password(PASSWORD))
    assert report.has("registry", "error", "does not answer") and report.has("log", "error")


@pytest.mark.deep
def test_an_etcd_registry_that_holds_another_cluster_is_an_error(tmp_path: Path) -> None:
    with etcd_server(tmp_path) as etcd:
        more = {"registry": {"backend": "etcd", "etcd": {"endpoints": etcd.endpoints}}}
        nodes = Nodes(tmp_path / "first", 1, more=more)
        assert before_start(nodes).has("registry", "ok", "no cluster yet")
        subprocess.run([*nodes.command("n1"), "--init"], check=True, timeout=120)
        assert before_start(nodes).has("registry", "ok", "this cluster")
        assert before_start(Nodes(tmp_path / "second", 2, more=more)).has("registry", "error", "n2 is new")
        lock_etcd(etcd.endpoints[0])
        nodes.more = presets.merged(more, {"registry": {"etcd": {"username": USER, "password": "wrong"}}})
        assert before_start(nodes).has("registry", "error", "denied")


# -- clusters


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    root = tmp_path_factory.mktemp("doctor")
    more = {"peer_tls": of_an_authority(root, "nodes")}
    nodes = Nodes(root, 3, preset=presets.ADMINISTERED, listeners=("peer",), more=more, replication={"total_slots": 16})
    with running(nodes):
        nodes.wait_for("healthy")
        yield nodes


@pytest.fixture
def nodes(cluster: Nodes) -> Iterator[Nodes]:
    """Yield the shared cluster, and restore the configuration file of n1 after the test."""
    yield cluster
    cluster.per_node.clear()
    cluster.config("n1")


@pytest.mark.gate
def test_a_sound_cluster_has_no_problem_and_is_not_disturbed(nodes: Nodes) -> None:
    logged = [len(nodes.log(node)) for node in nodes.names]
    report = while_running(nodes)
    assert report.problems == []
    assert report.has("peers", "ok", "n1", node="n3") and report.has("clocks", "ok", "n3", node="n2")
    report = before_start(nodes)
    assert report.problems == [] and report.has("peers", "ok", "n3")
    assert {each["node"] for each in while_running(nodes, "--node", "n2").findings} == {"n2"}
    for node, start in zip(nodes.names, logged, strict=True):
        assert not any(word in nodes.log(node)[start:] for word in ("refused", "connection lost"))


@pytest.mark.gate
def test_doctor_needs_the_examine_node_permission(nodes: Nodes) -> None:
    viewer = nodes.user("viewer", ["admin:Get*"], ["*"])
    refused = nodes.amberio("doctor", **viewer)
    assert refused.code == 2 and "admin:ExamineNode" in refused.err
    for method in ("POST", "GET"):
        assert nodes.request(f"{method} /_admin/v1/nodes/n2/examination", by="alice").status == 403
    assert nodes.amberio("doctor", **nodes.user("doctor", ["admin:GetCluster", "admin:ExamineNode"], ["*"])).out


@pytest.mark.gate
@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        ({"auth": {"cluster_secret": "another-long-secret"}}, "cluster_secret differs"),
        ({"healing": {"tombstone_grace_s": 5}}, "healing.tombstone_grace_s is 5.0 on n1 but 86400.0 on n2"),
        ({"initial_cluster": {"replication": {"total_slots": 32}}}, "is in cluster"),
        ({"peer_tls": None}, "peer_tls"),
    ],
)
def test_settings_that_a_peer_would_refuse_are_an_error(nodes: Nodes, changed: presets.Sections, expected: str) -> None:
    nodes.per_node["n1"] = changed
    assert before_start(nodes).has("peers", "error", "n2 at", expected)


@pytest.mark.gate
def test_a_peer_with_the_wrong_authority_or_node_id_is_an_error(nodes: Nodes, tmp_path: Path) -> None:
    nodes.per_node["n1"] = {"peer_tls": of_an_authority(tmp_path, "others")}
    assert before_start(nodes).has("peers", "error", "the handshake fails", "one authority")
    nodes.per_node["n1"] = {"routes": {"n2": f"127.0.0.1:{nodes.listener_ports['n3', 'peer']}"}}
    assert before_start(nodes).has("peers", "error", "this is n3")


def test_a_peer_that_has_not_started_is_unchecked(tmp_path: Path) -> None:
    report = before_start(Nodes(tmp_path, 2))
    assert report.has("peers", "unchecked", "nothing listens", "not compared") and not report.has("clocks", "ok")


@pytest.mark.gate
def test_a_configuration_that_would_prevent_a_restart_is_an_error(nodes: Nodes) -> None:
    nodes.per_node["n1"] = {"initial_cluster": {"replication": {"total_slots": 32}}}
    nodes.config("n1")
    assert while_running(nodes, "--node", "n1").has("configuration", "error", "total_slots is 32", "set it back")


@pytest.mark.deep
def test_clock_skew_is_reported(nodes: Nodes, moto: Moto, tmp_path: Path) -> None:
    need("faketime")
    fake = ("env", "FAKETIME_FORCE_MONOTONIC_FIX=0", "faketime", "-m", "--exclude-monotonic", "-f")
    report = in_a_process(nodes, *fake, "+5m")
    assert report.has("clocks", "warning", "ahead of that of n2", "NTP")
    report = in_a_process(with_exclusive_origin(tmp_path, moto.url), *fake, "-1h")
    assert report.has("clocks", "error", "behind that of the default origin")


@pytest.mark.deep
def test_each_node_tests_the_origin_of_a_bucket(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto)
    report = while_running(nodes)
    assert all(report.has("origins", "ok", bucket.name, node=node) for node in nodes.names)
    assert bucket.origin.listed() == []
    moto.trouble = lambda request: request.pop("HTTP_IF_NONE_MATCH", None) and None
    assert while_running(nodes, "--node", "n2").has("origins", "error", "ignores", "If-None-Match", node="n2")
    moto.trouble = lambda _: "refuse"
    assert while_running(nodes, "--node", "n2").has("origins", "error", "credentials", node="n2")
    bucket.admin("DELETE origin")


@pytest.mark.gate
def test_a_node_that_is_down_is_reported(nodes: Nodes) -> None:
    nodes.kill("n3")
    wait_until(lambda: while_running(nodes).has("peers", "error", "n3 at", "start n3", node="n2"))
    assert while_running(nodes).has("node", "unchecked", "--config", node="n3")
    nodes.start("n3")
