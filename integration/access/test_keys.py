"""Access keys of a running node: they are replaced and revoked without a restart, and accounts keep their buckets."""

import http.client
import json
from collections.abc import Iterator

import pytest

from impl.api.admin.endpoints import PREFIX as ADMIN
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


def health(nodes: Nodes) -> tuple[str, ...]:
    """Return the node's health according to `healthz`, to `/_ready`, and to the cluster's status."""
    fields = {"/_/api/v1/healthz": "status", "/_ready": "status", f"{ADMIN}/cluster": "health"}
    return tuple(nodes.ask_as("root", "GET", path).json[field] for path, field in fields.items())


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
    wait_until(lambda: new.status() == 403)
    assert (old.status(), root.status()) == (403, 200), "an invalid file revokes keys, and adds none"
    assert health(nodes) == ("degraded",) * 3
    nodes.keys_file.chmod(0o600)
    wait_until(lambda: old.status() == 200)
    assert health(nodes) == ("ok", "healthy", "healthy")
    owner = "/_/api/v1/buckets/photos/owner"
    assert old.status("PUT", owner, b'{"owner": "bob"}') == 403, "no account gives buckets away, not even its own"
    assert root.status("PUT", owner, b'{"owner": "nobody"}') == 400
    assert root.status("PUT", owner, b'{"owner": "bob"}') == 200
    assert (old.status(), Client(nodes, "AKIABOB").status()) == (403, 200)
    assert nodes.ask_as("root", "GET", "/_/api/v1/buckets").json["items"] == [
        {"bucket": "photos", "owner": "bob", "has_keys": True}
    ]


@pytest.mark.deep
def test_the_name_of_a_former_account_returns_only_with_its_key_or_on_purpose(nodes: Nodes) -> None:
    alice, stranger = Client(nodes, "AKIAALICE"), Client(nodes, "AKIASTRANGER")
    others = {"AKIABOB": "bob", "AKIAROOT": "root"}
    for accounts, expected in ((others, 403), (KEYS, 200), (others, 403)):
        write_keys(nodes, accounts)
        wait_until(lambda expected=expected: alice.status() == expected)

    write_keys(nodes, {"AKIAROOT": "root", "AKIASTRANGER": "alice"})
    wait_until(lambda: "alice belonged to a former account" in nodes.log("n1") or stranger.status() == 200)
    assert stranger.status() == 403
    assert Client(nodes, "AKIABOB").status("GET", "/") == 403, "the same edit has revoked this key"
    assert nodes.stop("n1") == 0
    nodes.start()
    assert Client(nodes, "AKIASTRANGER").status() == 403

    heir = presets.account_key("AKIASTRANGER", "alice") | {"inherit": True}
    nodes.write_keys([heir, presets.account_key("AKIAROOT", "root")])
    wait_until(lambda: Client(nodes, "AKIASTRANGER").status() == 200)


def test_a_new_name_is_admitted_unless_the_cluster_knows_an_account_by_it(nodes: Nodes) -> None:
    nodes.iam("CreateTenant", TenantName="acme")
    assert nodes.stop("n1") == 0
    (nodes.disk("n1") / "accounts.json").unlink()  # as in an earlier release
    others = {"AKIABOB": "bob", "AKIAROOT": "root"}
    write_keys(nodes, others)
    nodes.start()
    new = {"AKIASTRANGER": "alice", "AKIAACME": "acme", "AKIACAROL": "carol"}
    write_keys(nodes, others | new)
    wait_until(lambda: Client(nodes, "AKIACAROL").status("GET", "/") == 200)
    assert [Client(nodes, key).status("GET", "/") for key in new] == [403, 403, 200]
    assert "owns the bucket photos" in nodes.log("n1") and "that of a tenant" in nodes.log("n1")


def test_the_native_api_makes_other_accounts_agree_to_pay(nodes: Nodes) -> None:
    grant = {
        "Effect": "Allow",
        "Principal": {"AWS": "bob"},
        "Action": "s3:*Object",
        "Resource": "arn:aws:s3:::photos/*",
    }
    payment = b"<RequestPaymentConfiguration><Payer>Requester</Payer></RequestPaymentConfiguration>"
    assert nodes.ask_as("alice", "PUT", "/photos?policy", json.dumps({"Statement": [grant]}).encode()).status == 204
    assert nodes.ask_as("alice", "PUT", "/photos?requestPayment", payment).status == 200
    blob, agreeing = "/_/api/v1/blobs/photos/cat.jpg", {"x-amz-request-payer": "requester"}
    for method, body, status in (("GET", None, 200), ("PUT", b"purr", 201)):
        assert nodes.ask_as("bob", method, blob, body).status == 403
        assert nodes.ask_as("bob", method, blob, body, agreeing).status == status
        assert nodes.ask_as("alice", method, blob, body).status == status
