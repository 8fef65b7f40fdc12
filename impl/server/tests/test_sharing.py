"""A node sends its configuration to a joining node, but without secrets."""

from typing import Any

import msgspec
import pytest

from impl.base.errors import ConfigError
from impl.cluster.registry.embedded import Wanted, record_of, understood
from impl.protocol.placement import Site
from impl.server.config_file import settings_of
from impl.server.configuration import SECRET_VARIABLE, share, with_data

WANTED = Wanted("frontend", (Site("n1", "n1"), Site("n2", "n2")), 2, 2, 64)
CLUSTER = understood(record_of(WANTED), WANTED)
KEYS = {"access_key_id": "AKIAHUSH", "secret_access_key": "hush-hush"}
TREE: dict[str, Any] = {
    "initial_cluster": {
        "nodes": [
            {"node_id": name, "bind_addr": f"127.0.0.1:{port}", "disks": [{"path": f"/data/{name}", "weight": 2.0}]}
            for name, port in (("n1", 8081), ("n2", 8082))
        ]
    },
    "auth": {"cluster_secret": "hush-hush-hush-hush"},
    "registry": {"backend": "redis", "namespace": "frontend", "redis": {"password": "hush-too"}},
    "archive": {"archive_type": "s3", "s3": {"bucket": "b", "credentials": KEYS}},
    "s3": {"credentials_file": "keys.yaml"},
    "limits": {"requests_max": 7},
    "routes": {"n2": "127.0.0.1:9"},
}


def test_the_shared_configuration_lacks_secrets_and_the_nodes_own_routes() -> None:
    shared = share(CLUSTER, TREE)
    assert b"hush" not in msgspec.json.encode(shared.configuration).lower()
    assert "routes" not in shared.configuration and shared.configuration["limits"] == {"requests_max": 7}
    assert shared.configuration["s3"] == {"credentials_file": "keys.yaml"}
    assert understood(shared.record, WANTED) == CLUSTER


def test_secrets_of_a_shared_configuration_are_required_from_environment_variables() -> None:
    configuration = share(CLUSTER, TREE).configuration
    variables = [f"AMBERIO_ARCHIVE_S3_CREDENTIALS_{name.upper()}" for name in KEYS]
    with pytest.raises(ConfigError) as raised:
        settings_of(configuration, {SECRET_VARIABLE: "our-cluster-secret"}, "shared")
    assert all(
        f"${{{name}}}: this environment variable is not set; export it" in str(raised.value) for name in variables
    )
    settings = settings_of(
        configuration, {SECRET_VARIABLE: "our-cluster-secret", **dict.fromkeys(variables, "mine")}, "shared"
    )
    assert settings.auth.cluster_secret == "our-cluster-secret" and settings.registry.namespace == "frontend"


def test_an_environment_variable_is_shared_by_name_and_not_by_value() -> None:
    tree = TREE | {"archive": {"archive_type": "s3", "s3": {"bucket": "b", "credentials": {"access_key_id": "${ID}"}}}}
    archive = share(CLUSTER, tree).configuration["archive"]
    assert archive == {"archive_type": "s3", "s3": {"bucket": "b", "credentials": {"access_key_id": "${ID}"}}}


def test_data_may_lie_elsewhere_on_the_machine_of_the_node_that_joins() -> None:
    settings = settings_of(TREE, {}, "shared")
    changed = with_data(TREE, settings.node("n2"), ["/elsewhere"])
    disks = [disk for node in settings_of(changed, {}, "shared").nodes for disk in node.disks]
    assert [(str(disk.path), disk.weight) for disk in disks] == [("/data/n1", 2.0), ("/elsewhere", 2.0)]
    more = settings_of(with_data(TREE, settings.node("n2"), ["/a", "/b", "/c"]), {}, "shared").node("n2")
    assert (len(more.disks), more.weight) == (3, 2.0), "its weight in the cluster is that of the configuration"
    with pytest.raises(ConfigError, match="--data is given 2 times but node n2 has 3 disks; give one"):
        with_data(TREE, more, ["/a", "/b"])
