"""Virtual-host style: if the host names a bucket, the whole path is a key, even if it looks like another API's."""

from collections.abc import Iterator

import pytest

from integration.support import presets
from integration.support.cluster import Nodes, running

DOMAIN = "s3.example.org"
OPTIONS = {"httptools": (), "tornado": ("--http-server=tornado",)}
KEYS = ["_/api/v1/healthz", "_metrics", "internal/v1/rpc", "_", "internal/", "plain"]


@pytest.fixture(scope="module", params=OPTIONS)
def nodes(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    settings = {"domains": [DOMAIN], "anonymous": True}
    directory = tmp_path_factory.mktemp(request.param)
    with running(Nodes(directory, 1, preset=presets.S3, options=OPTIONS[request.param], s3=settings)) as started:
        assert started.ask("n1", "PUT", "/the-bucket").status == 200
        yield started


@pytest.mark.deep
@pytest.mark.parametrize("key", KEYS)
def test_a_virtual_hosted_key_may_look_like_the_path_of_another_api(nodes: Nodes, key: str) -> None:
    to_bucket = {"Host": f"the-bucket.{DOMAIN}:8080"}
    assert nodes.ask("n1", "PUT", f"/{key}", key.encode(), to_bucket).status == 200
    assert nodes.ask("n1", "GET", f"/{key}", headers=to_bucket).body == key.encode()
    assert nodes.ask("n1", "GET", f"/the-bucket/{key}").body == key.encode()


@pytest.mark.parametrize("host", [DOMAIN, "127.0.0.1", f"x{DOMAIN}"])
def test_the_other_apis_stay_reachable_at_hosts_that_name_no_bucket(nodes: Nodes, host: str) -> None:
    assert nodes.ask("n1", "GET", "/_/api/v1/healthz", headers={"Host": host}).json["status"] == "ok"
    assert b"# HELP amberio_" in nodes.ask("n1", "GET", "/_metrics", headers={"Host": host}).body


def test_refusals_by_the_connection_layer_have_the_form_of_s3_for_a_bucket(nodes: Nodes) -> None:
    coded = {"Host": f"the-bucket.{DOMAIN}", "Transfer-Encoding": "gzip"}
    assert b"<Error><Code>" in nodes.ask("n1", "PUT", "/_/k", headers=coded).body
