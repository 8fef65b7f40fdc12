"""Access keys of a running node: they are replaced and revoked without a restart, and accounts keep their buckets."""

import http.client
from collections.abc import Iterator

import pytest

from integration.support import presets
from integration.support.cluster import Nodes, running, wait_until
from integration.support.presets import token

pytestmark = pytest.mark.gate

WAIT_S = 20.0
KEYS = {"AKIAALICE": "alice", "AKIABOB": "bob", "AKIAROOT": "root"}


class Client:
    """A client with a key, on one persistent connection."""

    def __init__(self, nodes: Nodes, access_key_id: str) -> None:
        self._connection = http.client.HTTPConnection("127.0.0.1", nodes.ports["n1"], timeout=WAIT_S)
        self._headers = {"Authorization": f"Bearer {token(access_key_id)}"}

    def status(self, method: str = "GET", target: str = "/photos/cat.jpg", body: bytes | None = None) -> int:
        self._connection.request(method, target, body, self._headers)
        response = self._connection.getresponse()
        response.read()
        return response.status


def write_keys(nodes: Nodes, accounts: dict[str, str]) -> None:
    nodes.write_keys(presets.account_key(key, name) for key, name in accounts.items())


@pytest.fixture
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with running(Nodes(tmp_path_factory.mktemp("keys"), 1, preset=presets.CLOSED)) as started:
        alice = Client(started, "AKIAALICE")
        assert (alice.status("PUT", "/photos"), alice.status("PUT", body=b"meow")) == (200, 200)
        yield started


def test_a_key_is_replaced_without_a_restart_and_its_account_keeps_its_buckets(nodes: Nodes) -> None:
    old, new, root = (Client(nodes, key) for key in ("AKIAALICE", "AKIASECOND", "AKIAROOT"))
    assert (old.status(), new.status()) == (200, 403)
    write_keys(nodes, KEYS | {"AKIASECOND": "alice"})
    wait_until(lambda: new.status() == 200)
    assert old.status() == 200 and new.status("PUT", body=b"purr") == 200
    write_keys(nodes, {"AKIASECOND": "alice", "AKIABOB": "bob", "AKIAROOT": "root"})
    wait_until(lambda: old.status() == 403)
    assert new.status() == 200

    nodes.keys_file.write_text("keys: [{access_key_id: AKIASECOND")
    wait_until(lambda: "reload refused" in nodes.log("n1"))
    assert (old.status(), new.status()) == (403, 200), "an invalid file leaves all as it was"

    nodes.keys_file.chmod(0o644)
    write_keys(nodes, KEYS)
    wait_until(lambda: "others can read this file of secrets" in nodes.log("n1"))
    assert new.status() == 200
    nodes.keys_file.chmod(0o600)
    wait_until(lambda: new.status() == 403)
    owner = "/_/api/v1/buckets/photos/owner"
    assert old.status("PUT", owner, b'{"owner": "bob"}') == 403, "no account gives buckets away, not even its own"
    assert root.status("PUT", owner, b'{"owner": "nobody"}') == 400
    assert root.status("PUT", owner, b'{"owner": "bob"}') == 200
    assert (old.status(), Client(nodes, "AKIABOB").status()) == (403, 200)
    assert nodes.ask_as("root", "GET", "/_/api/v1/buckets").json["items"] == [
        {"bucket": "photos", "owner": "bob", "has_keys": True}
    ]
