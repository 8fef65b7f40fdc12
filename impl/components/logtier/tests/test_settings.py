"""The log tier can be configured with the section `log` or with flat `log_*` keys."""

import pytest

from impl.base.errors import ConfigError
from impl.components.logtier.settings import LogSettings
from impl.server.config_file import settings_of

NODES = [{"node_id": name, "bind_addr": f"{name}:1", "disks": [{"path": "/d"}]} for name in ("n1", "n2")]
BASE = {
    "initial_cluster": {"nodes": NODES},
    "auth": {"cluster_secret": "a secret that is long enough"},
    "archive": {"archive_type": "directory", "directory": {"path": "/a"}},
}
LOG = {"backend": "redis", "buckets": ["photos"], "directory": "/l", "url": "redis://n1"}


def read(**more: object) -> LogSettings:
    return settings_of(BASE | more, {}, "config.yaml").of(LogSettings)


def test_the_flat_log_keys_are_equivalent_to_the_log_section() -> None:
    assert read(log=LOG) == read(**{f"log_{key}": value for key, value in LOG.items()}) != read()


@pytest.mark.parametrize(
    ("more", "text"),
    [
        ({"log": LOG, "log_backend": "etcd"}, "give only one"),
        ({"log": LOG, "archive": None}, "give archive.archive_type"),
        ({"log": LOG | {"backend": "file"}}, "2 nodes cannot share files"),
        ({"log": LOG | {"backend": "none"}}, "buckets need a log"),
        ({"log": LOG | {"url": ""}}, "log.url is missing"),
        ({"log": LOG | {"buckets": []}}, "name the buckets"),
        ({"log": LOG | {"backend": "etcd"}}, "log.etcd is without endpoints"),
        ({"log": LOG | {"etcd": {"endpoints": ["n1"]}}}, "use a URL such as"),
        ({"log": LOG | {"etcd": {"key_file": "/k"}}}, "log.etcd.certificate_file is missing"),
        ({"log": LOG | {"followers": ["n9"]}}, "use ids of nodes: n1, n2"),
    ],
)
def test_an_error_says_what_to_do(more: dict[str, object], text: str) -> None:
    with pytest.raises(ConfigError, match=text):
        read(**more)


def test_the_log_tier_handles_only_the_objects_record_and_uploads_of_its_buckets() -> None:
    decides = read(log=LOG).decides
    assert all(map(decides, ("photos/a", "/b/photos", "/u/photos/1/2/3", "/p/123L/00001")))
    assert not any(map(decides, ("photos2/a", "/b/photos2", "/u/other/1/2/3", "/p/123/00001", "/c/photos")))
    assert not read(log=LOG | {"buckets": ["*"]}).decides("/membership")
