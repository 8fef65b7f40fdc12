"""The configuration: every error is named at once, with its key, what is wrong and what would be right."""

import itertools
import os
import socket
import subprocess
import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, get_args

import msgspec
import pytest
import yaml

from impl.base.errors import ConfigError
from impl.bodies.backends import BACKENDS
from impl.cluster.registry.embedded import Wanted, open_cluster, record_of, recorded, understood
from impl.cluster.registry.file import DirectoryFile
from impl.config import storage
from impl.config.apis import S3Settings
from impl.config.cluster import RegistrySettings
from impl.config.limits import Limits
from impl.config.settings import Settings
from impl.config.tiers import mode_by_rules
from impl.protocol.placement import Site
from impl.server.config_file import load
from impl.storage import engines

SECRET = "0123456789abcdef"


def tree(nodes: int = 3, **changes: object) -> dict[str, Any]:
    """Return a valid configuration with some top-level sections replaced. None removes a section."""
    listed = [
        {"node_id": f"n{n}", "bind_addr": f"127.0.0.1:{8080 + n}", "disks": [{"path": f"/data/n{n}"}]}
        for n in range(1, nodes + 1)
    ]
    right: dict[str, Any] = {"initial_cluster": {"nodes": listed}, "auth": {"cluster_secret": "${AMBERIO_SECRET}"}}
    right.update(changes)
    return {key: value for key, value in right.items() if value is not None}


def read(directory: Path, content: object, environment: Mapping[str, str] | None = None, mode: int = 0o600) -> Settings:
    file = directory / "config.yaml"
    file.write_text(content if isinstance(content, str) else yaml.safe_dump(content))
    file.chmod(mode)
    return load(file, {"AMBERIO_SECRET": SECRET} if environment is None else environment)


def errors_in(directory: Path, content: object, environment: Mapping[str, str] | None = None, mode: int = 0o600) -> str:
    with pytest.raises(ConfigError) as raised:
        read(directory, content, environment, mode)
    return str(raised.value)


def with_nodes(**changes: object) -> dict[str, Any]:
    """Return the configuration of a single node, with some keys of that node's entry replaced."""
    whole = tree(1)
    whole["initial_cluster"]["nodes"][0].update(changes)
    return whole


def replicated(nodes: int = 3, **replication: object) -> dict[str, Any]:
    whole = tree(nodes)
    whole["initial_cluster"]["replication"] = replication
    return whole


def bucket(**s3: object) -> dict[str, Any]:
    """Return a configuration whose default origin is an S3 bucket with the given settings."""
    return tree(1, archive={"archive_type": "s3", "s3": {"bucket": "b", **s3}})


def test_of_the_rules_for_an_origin_the_longest_prefix_counts(tmp_path: Path) -> None:
    rules = [{"prefix": "logs/", "mode": "write_back"}, {"prefix": "logs/tmp/", "mode": "none"}]
    settings = read(
        tmp_path, tree(1, archive={"archive_type": "directory", "directory": {"path": "a"}, "rules": rules})
    )
    modes = [
        mode_by_rules(settings.archive.rules, path, settings.archive.mode)
        for path in ("photos/a", "logs/a", "logs/tmp/a")
    ]
    assert modes == ["write_through", "write_back", "none"]


def redis(**section: object) -> dict[str, Any]:
    return tree(1, registry={"backend": "redis", "redis": section})


def test_a_single_node_has_no_lame_duck_period_by_default(tmp_path: Path) -> None:
    assert read(tmp_path, tree(1)).limits.lame_duck_s == 0
    assert read(tmp_path, tree(2)).limits.lame_duck_s == 7
    assert read(tmp_path, tree(3, limits={"lame_duck_s": 0})).limits.lame_duck_s == 0


def test_the_smallest_configuration_has_a_value_for_everything(tmp_path: Path) -> None:
    settings = read(tmp_path, tree(3))
    assert settings.auth.cluster_secret == SECRET and settings.limits == Limits(lame_duck_s=7)
    assert (settings.replication.factor, settings.replication.min_write_replicas) == (3, 2)
    assert [str(node.advertise_addr) for node in settings.nodes] == [f"127.0.0.1:{8080 + n}" for n in (1, 2, 3)]
    assert [node.rack for node in settings.nodes] == ["n1", "n2", "n3"]
    assert not settings.trace.enabled and settings.registry == RegistrySettings()


@pytest.mark.parametrize(("nodes", "factor", "quorum"), [(1, 1, 1), (2, 2, 2), (3, 3, 2), (5, 3, 2)])
def test_replication_fits_the_cluster_by_default(tmp_path: Path, nodes: int, factor: int, quorum: int) -> None:
    replication = read(tmp_path, tree(nodes)).replication
    assert (replication.factor, replication.min_write_replicas) == (factor, quorum)


@pytest.mark.parametrize(
    ("changes", "dialled"),
    [
        ({}, "10.0.0.1:8080"),
        ({"peer_bind_addr": "0.0.0.0:7080"}, "10.0.0.1:7080"),
        ({"peer_bind_addr": "10.1.0.1:7080"}, "10.1.0.1:7080"),
        ({"peer_bind_addr": "0.0.0.0:7080", "peer_advertise_addr": "inside:7081"}, "inside:7081"),
    ],
)
def test_nodes_dial_each_other_at_the_peer_address_if_there_is_one(
    tmp_path: Path, changes: dict[str, str], dialled: str
) -> None:
    settings = read(tmp_path, with_nodes(advertise_addr="10.0.0.1:8080", **changes))
    assert str(settings.node("n1").peer_addr) == dialled


def test_the_s3_section_is_read_as_it_is_written(tmp_path: Path) -> None:
    assert read(tmp_path, tree(1)).s3 == S3Settings()
    written = {"credentials_file": "keys.yaml", "region": "eu-west-1", "domains": ["s3.test"], "simple_keys": True}
    expected = S3Settings(True, tmp_path / "keys.yaml", "eu-west-1", False, ("s3.test",), True)
    assert read(tmp_path, tree(1, s3=written)).s3 == expected


def test_by_default_only_healthz_needs_no_credentials_outside_s3(tmp_path: Path) -> None:
    settings = read(tmp_path, tree(1))
    assert not settings.native.anonymous and settings.monitoring.anonymous == ("healthz",)


def test_the_native_api_and_monitoring_are_opened_each_by_its_own_section(tmp_path: Path) -> None:
    opened = read(tmp_path, tree(1, native={"anonymous": True}, monitoring={"anonymous": ["metrics"]}))
    assert opened.native.anonymous and opened.monitoring.anonymous == ("metrics",)
    assert read(tmp_path, tree(1, monitoring={"anonymous": []})).monitoring.anonymous == ()


def test_every_error_of_the_s3_section_is_named_at_once(tmp_path: Path) -> None:
    wrong = {"region": "Here!", "domains": ["S3.test:80"], "simple_keys": True, "anonymus": True, "enabled": "yes"}
    lines = errors_in(tmp_path, tree(1, s3=wrong)).splitlines()
    named = [line.removeprefix("config.yaml: s3.").split(" is ")[0] for line in lines]
    assert sorted(named) == ["anonymus", "domains", "enabled", "region", "simple_keys"]


def test_every_error_is_named_at_once_one_a_line(tmp_path: Path) -> None:
    content = replicated(3, min_write_replicas=4, factr=3)
    content["initial_cluster"]["nodes"][1]["bind_addr"] = "somewhere"
    content["initial_cluster"]["nodes"][2]["disks"] = []
    content |= {"limts": {}, "limits": {"requests_max": 0, "idle_s": -1}, "trace": {"enabled": "yes"}}
    lines = errors_in(tmp_path, content, environment={}).split("\n")
    wanted = [
        "auth.cluster_secret is ${AMBERIO_SECRET}: this environment variable is not set; export it, or write the value",
        "initial_cluster.nodes[1].bind_addr is not valid: use host:port, such as 127.0.0.1:8080",
        "initial_cluster.nodes[2].disks is empty: give a list with at least one entry",
        "initial_cluster.replication.min_write_replicas is 4 but the cluster has 3 nodes; use 2",
        "limits.requests_max is 0: use a whole number from 1 to",
        "limits.idle_s is -1: use a number above 0, such as 75",
        "trace.enabled is a text: use true or false",
        "limts is an unknown key: did you mean limits? known here:",
        "initial_cluster.replication.factr is an unknown key: did you mean factor? known here:",
    ]
    assert len(lines) == len(wanted)
    for text in wanted:
        assert any(line.startswith(f"config.yaml: {text}") for line in lines), text


@pytest.mark.parametrize(
    ("content", "error"),
    [
        ("[1, 2]", "must be a mapping of sections"),
        ("a: [", "not valid YAML"),
        ("", "must be a mapping of sections"),
        (tree(1, initial_cluster=None), "initial_cluster.nodes is missing: give a list"),
        (tree(1, initial_cluster={"nodes": []}), "initial_cluster.nodes is empty: give a list"),
        (tree(1, initial_cluster={"nodes": "n1"}), "initial_cluster.nodes is a text: use a list"),
        (tree(1, initial_cluster={"nodes": ["n1"]}), "initial_cluster.nodes[0] is a text: use a mapping"),
        (tree(1, auth={"cluster_secret": SECRET[:14]}), "auth.cluster_secret is (hidden): it is too short"),
        (tree(1, encryption={"keys": [{"secret": SECRET[:14]}]}), "keys[0].secret is (hidden): it is too short"),
        (tree(1, auth=None), "auth is missing: give this section"),
        (tree(1, auth={"cluster_secret": "${S}"}), "auth.cluster_secret is (hidden): it is too short"),
        (tree(1, auth={"cluster_secret": "${UNSET}"}), "auth.cluster_secret is ${UNSET}: this environment variable"),
        (with_nodes(bind_addr="127.0.0.1"), "nodes[0].bind_addr is not valid: use host:port"),
        (with_nodes(bind_addr="127.0.0.1:99999"), "nodes[0].bind_addr is not valid: use host:port"),
        (with_nodes(bind_addr=":80"), "nodes[0].bind_addr is not valid: use host:port"),
        (with_nodes(advertise_addr="n1:0"), "nodes[0].advertise_addr is not valid: use host:port"),
        (with_nodes(node_id="a b"), "nodes[0].node_id is not valid: use 1 to 32 letters, digits"),
        (with_nodes(node_id="n" * 33), "nodes[0].node_id is not valid"),
        (with_nodes(disks=[{"path": "a"}, {"path": "b"}, {"path": "a"}]), "/a: another disk of this node has it"),
        (
            with_nodes(disks=[{"path": f"/{n}"} for n in range(33)]),
            "nodes[0].disks is a list of 33: a node has at most 32",
        ),
        (with_nodes(disks=[{"path": "/a", "weight": 0}]), "disks[0].weight is 0: use a number above 0"),
        (with_nodes(disks=[{"path": "/a", "weight": float("inf")}]), "disks[0].weight is inf: use a number above 0"),
        (with_nodes(disks=[{"weight": 1}]), "disks[0].path is missing: give a path"),
        (replicated(3, factor=4), "replication.factor is 4: the cluster has 3 nodes; use 3 or less"),
        (replicated(1, factor=2), "replication.factor is 2: the cluster has 1 node; use 1 or less"),
        (replicated(5, factor=3, min_write_replicas=4), "min_write_replicas is 4 but factor is 3; use 2"),
        (
            replicated(3, min_write_replicas=1),
            "min_write_replicas is 1: two writes could miss each other, or a lost disk hold the only copy",
        ),
        (replicated(3, factor="three"), "replication.factor is a text: use a whole number from 1 to 16"),
        (replicated(3, factor=True), "replication.factor is a boolean: use a whole number"),
        (replicated(3, total_slots=0), "replication.total_slots is 0: use a whole number from 1 to 65536"),
        (tree(1, archive={"mode": "write_back"}), "archive.archive_type is none: a mode needs an origin; use s3 or"),
        (tree(1, archive={"archive_type": "s3"}), "archive.s3.bucket is missing: give a text"),
        (tree(1, archive={"archive_type": "directory"}), "archive.directory.path is missing: give a path"),
        (bucket(endpoint="http://127.0.0.1:1"), "endpoint is http://127.0.0.1:1: this sends data in the clear; use"),
        (bucket(endpoint="s3.example.org"), "archive.s3.endpoint is not valid: use a URL"),
        (bucket(credentials={"access_key_id": "a"}), "archive.s3.credentials.secret_access_key is missing: give both"),
        (tree(1, init_scan={"enabled": True}), "init_scan.enabled is true: there is nothing to import without an"),
        (tree(1, registry={"backend": "zk"}), "registry.backend is not valid: use embedded or gossip or redis or etcd"),
        (tree(1, registry={"gossip": {"seeds": []}}), "registry.gossip is set: backend is embedded"),
        (tree(1, registry={"backend": "gossip", "gossip": {"transport": "udp"}}), "use internal_http"),
        (
            tree(1, registry={"backend": "gossip", "gossip": {"seeds": ["127.0.0.1:9"]}}),
            "registry.gossip.seeds is 127.0.0.1:9: no node of initial_cluster.nodes has this address",
        ),
        (tree(1, registry={"redis": {}}), "registry.redis is set: backend is embedded; remove this section, or set"),
        (redis(url="127.0.0.1:6379"), "registry.redis.url is 127.0.0.1:6379: use a URL such as redis://127.0.0.1:6379"),
        (redis(url="redis://a:hush@b"), "registry.redis.url is a URL with a user or password in it: use the"),
        (redis(username="u"), "registry.redis.password is missing: there is a username; give its password"),
        (
            tree(1, registry={"backend": "etcd", "etcd": {"endpoints": ["localhost:2379"]}}),
            "registry.etcd.endpoints is localhost:2379: use a URL such as http://127.0.0.1:2379",
        ),
        (tree(1, tls={"certificate_file": "c", "key_file": "k"}), "tls is set: no node of initial_cluster.nodes has a"),
        (
            with_nodes(tls_bind_addr="127.0.0.1:8443"),
            "tls is missing: a node has a tls_bind_addr; give certificate_file",
        ),
        (with_nodes(tls_bind_addr="8443"), "nodes[0].tls_bind_addr is not valid: use host:port"),
        (tree(1, tls={"cert": "x"}), "tls.certificate_file is missing"),
        (with_nodes(peer_advertise_addr="a:1"), "nodes[0].peer_advertise_addr is a:1: this node has no peer_bind_addr"),
        (tree(1, peer_tls={}), "peer_tls is set: n1 must have a peer_bind_addr, as TLS needs a port of its own"),
        (tree(1, trace={"enabled": True}), "trace.directory is missing: tracing is on; give the directory"),
        (tree(1, logging={"level": "loud"}), "logging.level is not valid: use debug or info or warning or error"),
        (tree(1, routes={"n9": "127.0.0.1:1"}), "routes.n9 is an unknown key: known here: n1"),
        (tree(1, routes={"n1": "nowhere"}), "routes.n1 is not valid: use host:port"),
    ],
)
def test_an_error_states_the_key_the_mistake_and_the_remedy(tmp_path: Path, content: object, error: str) -> None:
    errors = errors_in(tmp_path, content, {"AMBERIO_SECRET": SECRET, "S": "short"})
    assert error in errors and all("config.yaml: " in line for line in errors.split("\n"))


def test_two_nodes_may_not_share_an_id_an_address_or_a_disk(tmp_path: Path) -> None:
    content = tree(2)
    first, second = content["initial_cluster"]["nodes"]
    second.update(node_id=first["node_id"], bind_addr=first["bind_addr"], disks=first["disks"])
    lines = errors_in(tmp_path, content).split("\n")
    assert [line.split(" is ")[0] for line in lines] == [
        f"config.yaml: initial_cluster.nodes[1].{key}" for key in ("node_id", "advertise_addr", "disks")
    ]
    assert all("it is already used by nodes[0]; give another" in line for line in lines)


def test_nodes_on_different_machines_may_name_their_disks_alike(tmp_path: Path) -> None:
    content = tree(2)
    for number, node in enumerate(content["initial_cluster"]["nodes"], start=1):
        node.update(bind_addr=f"10.0.0.{number}:8080", disks=[{"path": "/disk1"}])
    assert {node.disks[0].path for node in read(tmp_path, content).nodes} == {Path("/disk1")}


def every_path(begin: str) -> dict[str, Any]:
    """Return a configuration in which the settings that are file paths all start with `begin`."""
    tls = {name: f"{begin}{name}" for name in ("certificate_file", "key_file")}
    content = tree(
        1,
        s3={"credentials_file": f"{begin}keys.yaml"},
        tls=tls,
        peer_tls=tls | {"ca_file": f"{begin}ca_file"},
        trace={"enabled": True, "directory": f"{begin}trace"},
        archive={"archive_type": "directory", "directory": {"path": f"{begin}archive"}},
        registry={"backend": "etcd", "etcd": {"ca_file": f"{begin}ca_file"}},
    )
    content["initial_cluster"]["nodes"][0].update(
        tls_bind_addr="127.0.0.1:1", peer_bind_addr="127.0.0.1:2", disks=[{"path": f"{begin}disk"}]
    )
    return content


def test_relative_paths_begin_at_the_configuration_wherever_the_server_is_started(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "elsewhere").mkdir()
    monkeypatch.chdir(tmp_path / "elsewhere")
    assert read(tmp_path, every_path("")) == read(tmp_path, every_path(f"{tmp_path}/"))
    assert read(Path(".."), tree(1, s3={"credentials_file": "k"})).s3.credentials_file == Path.cwd() / "../k"


def test_a_relative_disk_path_whose_data_is_below_the_working_directory_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "elsewhere/data/n1").mkdir(parents=True)
    (tmp_path / "data").mkdir()
    monkeypatch.chdir(tmp_path / "elsewhere")
    errors = errors_in(tmp_path, with_nodes(disks=[{"path": "data"}]))
    assert f"is data: this is {tmp_path}/data," in errors and f" {tmp_path}/elsewhere/data," in errors
    (tmp_path / "data/n1").mkdir()
    assert read(tmp_path, with_nodes(disks=[{"path": "data"}])).nodes[0].disks[0].path == tmp_path / "data"


@pytest.mark.parametrize("mode", [0o644, 0o640, 0o604])
def test_a_file_with_a_secret_that_others_can_read_is_refused(tmp_path: Path, mode: int) -> None:
    errors = errors_in(tmp_path, tree(1, auth={"cluster_secret": SECRET}), mode=mode)
    assert f"others can read this file (mode {mode:04o}); chmod 600 it" in errors and SECRET not in errors
    assert read(tmp_path, tree(1, auth={"cluster_secret": SECRET})).auth.cluster_secret == SECRET


def test_every_secret_that_others_can_read_is_named_and_not_shown(tmp_path: Path) -> None:
    content = redis(username="u", password="hush-hush")
    errors = errors_in(tmp_path, content, mode=0o644)
    assert "registry.redis.password is (hidden): others can read this file" in errors and "hush" not in errors
    assert read(tmp_path, redis(username="u", password="${AMBERIO_SECRET}"), mode=0o644).registry.redis.password


def test_the_repr_of_settings_omits_secrets(tmp_path: Path) -> None:
    target = {"name": "hook", "accounts": ["*"], "url": f"https://host/{SECRET}", "token": SECRET}
    shown = repr(read(tmp_path, redis(password=SECRET) | {"s3": {"rules": {"targets": [target]}}}))
    assert "hook" in shown and SECRET not in shown


def test_a_file_that_names_a_variable_may_be_read_by_all(tmp_path: Path) -> None:
    assert read(tmp_path, tree(1), mode=0o644).auth.cluster_secret == SECRET


def test_a_variable_may_stand_in_any_text(tmp_path: Path) -> None:
    settings = read(
        tmp_path, with_nodes(disks=[{"path": "/${A}/x/${B}"}]), {"A": "a", "B": "b", "AMBERIO_SECRET": SECRET}
    )
    assert str(settings.nodes[0].disks[0].path) == "/a/x/b"


def test_an_error_for_an_unknown_node_lists_the_known_ones(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"no node 'n7' in initial_cluster.nodes; use one of: n1, n2"):
        read(tmp_path, tree(2)).node("n7")


# -- the cluster's configuration, first wins

SITES = (Site("n1", "r1"), Site("n2", "r2"), Site("n3", "r3", 2.0))
WANTED = Wanted("amberio", SITES, 3, 2, 64)


def test_nodes_that_start_apart_agree_on_cluster_and_placement(tmp_path: Path) -> None:
    clusters = []
    for name, sites in (("a", SITES), ("b", SITES[::-1])):
        file = DirectoryFile(tmp_path / name)
        cluster, is_fresh = open_cluster(file, msgspec.structs.replace(WANTED, sites=sites))
        again, is_fresh_again = open_cluster(file, WANTED)
        assert (is_fresh, is_fresh_again) == (True, False) and again == cluster
        clusters.append(cluster)
    assert clusters[0].cluster_id == clusters[1].cluster_id and clusters[0].table == clusters[1].table


@pytest.mark.parametrize(
    ("change", "difference"),
    [
        ({"namespace": "x"}, "namespace is x but the cluster was initialised with amberio; set it back"),
        ({"factor": 2}, "factor is 2 but the cluster was initialised with 3; set it back"),
        ({"min_write_replicas": 3}, "min_write_replicas is 3 but the cluster was initialised with 2"),
        ({"total_slots": 128}, "total_slots is 128 but the cluster was initialised with 64"),
        ({"sites": SITES[:2]}, "node n3 is missing but the cluster was initialised with it; put it back"),
        ({"sites": (*SITES, Site("n4", "r4"))}, "node n4 is new but the cluster was initialised without it"),
        ({"sites": (Site("n1", "r2"), *SITES[1:])}, "rack of node n1 is r2 but the cluster was initialised with r1"),
    ],
)
def test_a_configuration_that_differs_from_the_initial_one_is_refused(
    tmp_path: Path, change: dict[str, Any], difference: str
) -> None:
    open_cluster(DirectoryFile(tmp_path), WANTED)
    with pytest.raises(ConfigError) as raised:
        open_cluster(DirectoryFile(tmp_path), msgspec.structs.replace(WANTED, **change))
    assert difference in str(raised.value) and "\n" not in str(raised.value)


@pytest.mark.parametrize("content", [b"", b"{}", b'{"format": 2, "cluster": null}', b"\x00\x01"])
def test_a_damaged_record_of_the_cluster_is_refused_and_left_alone(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "cluster.json").write_bytes(content)
    with pytest.raises(ConfigError, match="persisted cluster configuration"):
        open_cluster(DirectoryFile(tmp_path), WANTED)
    assert (tmp_path / "cluster.json").read_bytes() == content


def test_no_flipped_bit_makes_a_node_use_another_record_of_the_cluster() -> None:
    wanted = msgspec.structs.replace(WANTED, total_slots=2)
    record = record_of(wanted)
    for position, bit in itertools.product(range(len(record)), range(8)):
        flipped = bytearray(record)
        flipped[position] ^= 1 << bit
        with suppress(ConfigError):
            assert recorded(understood(bytes(flipped), wanted)) == record


# -- the command line


def server(directory: Path, content: object, *arguments: str, node: str = "n1") -> subprocess.CompletedProcess[str]:
    file = directory / "config.yaml"
    file.write_text(yaml.safe_dump(content))
    file.chmod(0o600)
    return subprocess.run(
        [sys.executable, "-m", "impl.server", "--config", str(file), "--node", node, *arguments],
        capture_output=True,
        text=True,
        timeout=30,
        check=False,
        env={**os.environ, "AMBERIO_SECRET": SECRET},
    )


def of_one(directory: Path, port: int = 0, **changes: object) -> dict[str, Any]:
    """Return the configuration of a single node whose disk is in `directory`. By default, it gets a free port."""
    if not port:
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
    content = tree(1, **changes)
    content["initial_cluster"]["nodes"][0].update(
        bind_addr=f"127.0.0.1:{port}", disks=[{"path": str(directory / "data")}]
    )
    return content


def assert_refused(ended: subprocess.CompletedProcess[str], *texts: str) -> None:
    """Assert that the process exited with code 2, and printed each of `texts` but no traceback."""
    assert ended.returncode == 2, ended.stderr
    assert "Traceback" not in ended.stderr
    for text in texts:
        assert text in ended.stderr


@pytest.mark.deep
def test_init_writes_the_clusters_configuration_once_and_says_so(tmp_path: Path) -> None:
    first = server(tmp_path, of_one(tmp_path), "--init")
    again = server(tmp_path, of_one(tmp_path), "--init")
    assert (first.returncode, again.returncode) == (0, 0)
    cluster_id = first.stdout.split()[2]
    assert first.stdout == f"n1: cluster {cluster_id} initialised\n"
    assert again.stdout == f"n1: cluster {cluster_id} was initialised before\n"
    changed = of_one(tmp_path, registry={"namespace": "other"})
    assert_refused(server(tmp_path, changed, "--init"), "amberio: namespace is other but the cluster was initialised")


@pytest.mark.deep
def test_a_bad_configuration_is_reported_line_by_line_with_exit_code_2(tmp_path: Path) -> None:
    content = of_one(tmp_path, limts={}, logging={"level": "loud"})
    ended = server(tmp_path, content)
    assert_refused(
        ended, "amberio: config.yaml: limts is an unknown key", "amberio: config.yaml: logging.level is not valid"
    )
    assert len(ended.stderr.splitlines()) == 2


def test_all_errors_are_reported_at_once_including_those_in_referenced_files(tmp_path: Path) -> None:
    keys = tmp_path / "keys.yaml"
    keys.write_text("keys: [{access_key_id: AKIA, secret: short}]")
    keys.chmod(0o644)
    content = of_one(tmp_path) | {
        "s3": {"credentials_file": str(keys)},
        "tls": {"certificate_file": str(tmp_path / "no.pem"), "key_file": str(tmp_path / "no.key")},
        "peer_tls": {
            "certificate_file": str(tmp_path / "node.pem"), "key_file": str(keys), "ca_file": str(tmp_path / "ca.pem"),
        },
        "loging": {},
        "bodies": {"lrc": {}, "backend": "isa_l_cauchy"},
    }  # fmt: skip
    assert_refused(
        server(tmp_path, content, node="n5"),
        "loging is an unknown key: did you mean logging?",
        "there is no node 'n5'",
        "keys.yaml: others can read this file of secrets (mode 0644); chmod 600 it",
        "keys.yaml: keys[0].secret is (hidden): use 8 to 256",
        "the backend isa_l_cauchy cannot decode it",
        "no.pem: cannot be read",
        "no.key: cannot be read",
        "ca.pem: cannot be read",
        "node.pem: cannot be read",
        "keys.yaml: a private key is not in it",
    )


def test_the_only_node_need_not_be_named(tmp_path: Path) -> None:
    assert read(tmp_path, tree(1)).node(None).node_id == "n1"
    with pytest.raises(ConfigError, match="give --node and one of: n1, n2"):
        read(tmp_path, tree(2)).node(None)


@pytest.mark.deep
def test_an_unknown_node_cannot_start(tmp_path: Path) -> None:
    assert_refused(server(tmp_path, of_one(tmp_path), node="n5"), "there is no node 'n5'", "use one of: n1")


@pytest.mark.deep
def test_a_port_in_use_is_named(tmp_path: Path) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = taken.getsockname()[1]
        assert_refused(server(tmp_path, of_one(tmp_path, port)), f"127.0.0.1:{port}", "in use")


@pytest.mark.deep
def test_a_disk_that_cannot_be_used_is_named(tmp_path: Path) -> None:
    (tmp_path / "data").write_text("a file where a directory should be")
    assert_refused(server(tmp_path, of_one(tmp_path)), str(tmp_path / "data"), "check disks[].path")


@pytest.mark.deep
def test_a_trace_directory_that_cannot_be_used_is_named(tmp_path: Path) -> None:
    (tmp_path / "traces").write_text("a file where a directory should be")
    content = of_one(tmp_path, trace={"enabled": True, "directory": str(tmp_path / "traces")})
    assert_refused(server(tmp_path, content), str(tmp_path / "traces"), "check trace.directory")


def test_upload_memory_scales_with_the_request_limit_and_has_a_minimum(
    tmp_path: Path,
) -> None:
    assert read(tmp_path, tree(1, limits={"requests_max": 4096})).limits.uploads_bytes_max == 512 * 1024 * 1024
    errors = errors_in(tmp_path, tree(1, limits={"uploads_bytes_max": 1000}))
    assert errors.startswith("config.yaml: limits.uploads_bytes_max is 1000: slow clients could use it up")


def test_every_engine_and_coding_library_can_be_configured() -> None:
    assert tuple(engines.ENGINES) == get_args(storage.EngineName)
    assert tuple(BACKENDS) == get_args(storage.CodingLibrary)


@pytest.mark.parametrize(
    "keys", [{"storage": {"engine": "files", "path": "/srv"}}, {"storage_backend": "files", "storage_root": "/srv"}]
)
def test_engine_and_root_of_the_storage_have_a_section_and_flat_keys(tmp_path: Path, keys: dict[str, object]) -> None:
    whole = tree(2) | keys
    del whole["initial_cluster"]["nodes"][1]["disks"]
    settings = read(tmp_path, whole)
    assert settings.storage.engine == "files"
    assert [str(disk.path) for node in settings.nodes for disk in node.disks] == ["/data/n1", "/srv/n2"]


def test_storage_keys_that_contradict_each_other_are_refused(tmp_path: Path) -> None:
    whole = with_nodes(disks=[{"path": "/a"}, {"path": "/b"}])
    whole |= {"storage": {"engine": "memory", "path": "/c"}, "storage_backend": "files", "storage_root": "/d"}
    message = errors_in(tmp_path, whole)
    assert "storage_backend is set but storage.engine has another value" in message
    assert "storage_root is set but storage.path has another value" in message
    assert "storage.engine is memory but n1 has several disks" in message


def test_a_short_secret_is_accepted_while_it_is_being_replaced(tmp_path: Path) -> None:
    auth, keys = {"cluster_secret": SECRET, "other_secret": "8 letters"}, [{"secret": SECRET}, {"secret": "8 letters"}]
    assert len(read(tmp_path, tree(1, auth=auth, encryption={"keys": keys})).encryption.keys) == 2
