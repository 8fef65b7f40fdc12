"""The section `bodies` selects an erasure code for each path, and unusable codes are refused."""

from typing import Any

import pytest

from impl.base.errors import ConfigError
from impl.base.model import Code
from impl.bodies.codec import check_codes
from impl.config.settings import Settings
from impl.server.config_file import settings_of


def settings(bodies: object, nodes: int = 6, **more: object) -> Settings:
    listed = [{"node_id": f"n{n}", "bind_addr": f"h{n}:1", "disks": [{"path": "/d"}]} for n in range(nodes)]
    tree = {
        "initial_cluster": {"nodes": listed},
        "auth": {"cluster_secret": "a-secret-for-tests"},
        "bodies": bodies,
        **more,
    }
    return settings_of(tree, {}, "config.yaml")


def test_the_longest_prefix_chooses_the_code_and_internal_registers_have_none() -> None:
    rules = [{"prefix": "a/", "replication": 1}, {"prefix": "a/b/"}, {"prefix": "c/", "lrc": {}}]
    bodies = settings({"rs": {"k": 4, "m": 2}, "rules": rules}).bodies
    assert [bodies.code_of(path) for path in ("x", "a/x", "a/b/x", "c/x", "/b/x")] == [
        Code(4, 0, 2, "isa_l_cauchy"),
        Code(1, 0, 0, ""),
        None,
        Code(6, 2, 2, "isa_l_vandermonde"),
        None,
    ]


@pytest.mark.parametrize(
    ("bodies", "message"),
    [
        ({"rs": {"k": 6, "m": 5}, "backend": "isa_l_vandermonde"}, r"cannot decode it without .*; use isa_l_cauchy"),
        ({"lrc": {}, "backend": "isa_l_cauchy"}, "use isa_l_vandermonde or liberasurecode"),
        ({"rs": {"k": 16, "m": 5}}, "21 shards; use 20 at most"),
        ({"rs": {"k": 8, "m": 1}}, "it needs 9 nodes.*the file lists 6"),
        ({"replication": 7}, "it needs 7 nodes"),
        ({"lrc": {"k": 5}}, "make k a multiple of local"),
        ({"rs": {}, "replication": 3}, "so is replication; use one of them"),
        ({"rs": "4+2"}, "bodies.rs is a text: use a mapping"),
        ({"rules": [{"prefix": "a"}, {"prefix": "a"}]}, "give each rule its own"),
    ],
)
def test_a_code_that_cannot_work_is_refused_with_the_remedy(bodies: object, message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        check_codes(settings(bodies).bodies)


@pytest.mark.parametrize(
    "spelled",
    [
        {"storage": {"erasure": {"data_blocks": 3, "parity_blocks": 1}}},
        {"enable_erasure_coding": True, "erasure_data_blocks": 3, "erasure_parity_blocks": 1},
    ],
)
def test_erasure_settings_of_other_servers_are_aliases_that_conflict_with_the_bodies_section(
    spelled: dict[str, Any],
) -> None:
    assert settings({}, **spelled).bodies == settings({"rs": {"k": 3, "m": 1}}).bodies
    with pytest.raises(ConfigError, match="all objects have a code already"):
        settings({"rs": {}}, **spelled)


def test_erasure_coding_is_refused_for_a_prefix_with_eviction() -> None:
    archive = {
        "archive_type": "directory",
        "directory": {"path": "/a"},
        "mode": "none",
        "evict": True,
        "rules": [{"prefix": "cache/", "mode": "write_back"}],
    }
    assert settings({"rules": [{"prefix": "kept/", "rs": {}}]}, archive=archive)
    with pytest.raises(ConfigError, match=r"bodies is rs 4\+2 for cache/ but shards are never evicted"):
        settings({"rs": {}}, archive=archive)
