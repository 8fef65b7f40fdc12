"""The Iceberg catalog under requests that good clients never send: rights, bad input, and retries."""

import json
from collections.abc import Iterator, Mapping
from typing import Any

import pytest

from integration.support import presets
from integration.support.cluster import Nodes, Reply, running

START = "/_/iceberg/v1"
SCHEMA = {"type": "struct", "fields": [{"id": 1, "name": "n", "type": "long", "required": False}]}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with running(Nodes(tmp_path_factory.mktemp("catalog"), 1, preset=presets.CLOSED)) as started:
        assert started.ask_as("alice", "PUT", "/lake").status == 200
        assert ask(started, "POST", "namespaces", {"namespace": ["db"]}).status == 200
        yield started


def ask(
    nodes: Nodes,
    method: str,
    what: str,
    body: object = None,
    who: str = "alice",
    headers: Mapping[str, str] | None = None,
) -> Reply:
    sent = None if body is None else json.dumps(body).encode()
    return nodes.ask_as(who, method, f"{START}/lake/{what}", sent, headers)


def create(nodes: Nodes, name: str, **fields: object) -> Reply:
    return ask(nodes, "POST", "namespaces/db/tables", {"name": name, "schema": SCHEMA, **fields})


def setting(value: str) -> dict[str, Any]:
    """Return the body of a commit that sets the table property `value`."""
    update = {"action": "set-properties", "updates": {"value": value}}
    return {"requirements": [], "updates": [update]}


def value(nodes: Nodes, table: str) -> str | None:
    found = ask(nodes, "GET", f"namespaces/db/tables/{table}").json
    return found["metadata"]["properties"].get("value")


@pytest.mark.deep
def test_table_access_follows_the_rights_to_the_objects_below_its_name(nodes: Nodes) -> None:
    assert create(nodes, "mine").status == 200
    mine = {"namespace": ["db"], "name": "mine"}
    requests = [
        ("GET", "namespaces/db/tables/mine", None),
        ("POST", "namespaces/db/tables/mine", setting("stolen")),
        ("DELETE", "namespaces/db/tables/mine", None),
        ("POST", "tables/rename", dict.fromkeys(("source", "destination"), mine)),
    ]
    for who in ("bob", "nobody"):
        assert [ask(nodes, *each, who=who).status for each in requests] == [403] * 4
    statement = {"Effect": "Allow", "Principal": {"AWS": "bob"}, "Action": "s3:GetObject"}
    statement["Resource"] = "arn:aws:s3:::lake/db/mine/*"
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]}).encode()
    assert nodes.ask_as("alice", "PUT", "/lake?policy", policy).status in (200, 204)
    assert [ask(nodes, *each, who="bob").status for each in requests] == [200, 403, 403, 403]
    assert value(nodes, "mine") is None


def test_bad_input_gets_the_error_of_the_specification(nodes: Nodes) -> None:
    too_many = [{"identifier": {"namespace": ["db"], "name": f"{number}"}} for number in range(1001)]
    wrong: list[tuple[str, object]] = [
        ("namespaces", {"namespace": "db"}),
        ("namespaces", {"namespace": []}),
        ("namespaces", {"namespace": ["x", ""]}),
        ("namespaces", ["x"]),
        ("namespaces/db/tables", {"name": "t"}),
        ("namespaces/db/tables", {"name": "t", "schema": SCHEMA, "location": "s3://other/t"}),
        ("namespaces/db/tables", {"name": "", "schema": SCHEMA}),
        ("namespaces/db/properties", {"updates": {"a": "b"}, "removals": "a"}),
        ("namespaces/db/register", {"name": "t", "metadata-location": "/etc/passwd"}),
        ("tables/rename", {"source": {}, "destination": None}),
        ("transactions/commit", {"table-changes": []}),
        ("transactions/commit", {"table-changes": ["t"]}),
        ("transactions/commit", {"table-changes": too_many}),
        ("transactions/commit", {"table-changes": [{"identifier": {"namespace": "db", "name": "t"}}]}),
    ]
    for what, body in wrong:
        refused = ask(nodes, "POST", what, body)
        error = refused.json["error"]
        assert (refused.status, error["code"], error["type"]) == (400, 400, "BadRequestException"), (what, body, error)
    assert nodes.ask_as("alice", "POST", f"{START}/lake/namespaces", b"{").status == 400
    names = {each["name"] for each in ask(nodes, "GET", "namespaces/db/tables").json["identifiers"]}
    assert names.isdisjoint({"t", ""})


def test_a_retried_commit_is_applied_once(nodes: Nodes) -> None:
    assert create(nodes, "again").status == 200
    key = {"Idempotency-Key": "018f2c3a-0000-7000-8000-000000000001"}
    places = []
    for text in ("first", "second"):
        done = ask(nodes, "POST", "namespaces/db/tables/again", setting(text), headers=key)
        assert done.status == 200
        places.append(done.json["metadata-location"])
    assert places[0] == places[1] and value(nodes, "again") == "first"


def test_only_the_owner_chooses_files_outside_a_tables_directory(nodes: Nodes) -> None:
    statement = {
        "Effect": "Allow",
        "Principal": {"AWS": "bob"},
        "Action": ["s3:GetObject", "s3:PutObject", "s3:DeleteObject"],
        "Resource": "arn:aws:s3:::lake/bobs/*",
    }
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]}).encode()
    assert nodes.ask_as("alice", "PUT", "/lake?policy", policy).status in (200, 204)
    assert ask(nodes, "POST", "namespaces", {"namespace": ["bobs"]}).status == 200
    secret = create(nodes, "secret").json["metadata-location"]
    elsewhere = {"schema": SCHEMA, "location": "s3://lake/db"}
    refused = [
        ask(nodes, "POST", "namespaces/bobs/tables", {"name": "x", **elsewhere}, who="bob"),
        ask(nodes, "POST", "namespaces/bobs/register", {"name": "x", "metadata-location": secret}, who="bob"),
    ]
    assert ask(nodes, "POST", "namespaces/bobs/tables", {"name": "mine", "schema": SCHEMA}, who="bob").status == 200
    move = {"requirements": [], "updates": [{"action": "set-location", "location": "s3://lake/db"}]}
    refused.append(ask(nodes, "POST", "namespaces/bobs/tables/mine", move, who="bob"))
    assert ask(nodes, "POST", "namespaces/bobs/register", {"name": "lent", "metadata-location": secret}).status == 200
    refused.append(ask(nodes, "DELETE", "namespaces/bobs/tables/lent?purgeRequested=true", who="bob"))
    assert [(each.status, each.json["error"]["type"]) for each in refused] == [(403, "ForbiddenException")] * 4
    assert ask(nodes, "DELETE", "namespaces/bobs/tables/mine?purgeRequested=true", who="bob").status == 204
    anywhere, expected = {"name": "y", **elsewhere}, {"x-amz-expected-bucket-owner": "alice"}
    assert ask(nodes, "POST", "namespaces/bobs/tables", anywhere, who="root", headers=expected).status == 200


def test_rights_are_checked_for_tables_that_only_the_body_names(nodes: Nodes) -> None:
    statement = {"Effect": "Allow", "Principal": {"AWS": "bob"}, "Action": "s3:*"}
    statement["Resource"] = ["arn:aws:s3:::lake", "arn:aws:s3:::lake/bobs/*"]  # type: ignore[assignment]
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]}).encode()
    assert nodes.ask_as("alice", "PUT", "/lake?policy", policy).status in (200, 204)
    assert create(nodes, "private").status == 200
    source = {"namespace": ["db"], "name": "private"}
    there = {"namespace": ["bobs"], "name": "taken"}
    refused = [
        ask(nodes, "POST", "transactions/commit", {"table-changes": [{"identifier": source, **setting("x")}]}, "bob"),
        ask(nodes, "POST", "tables/rename", {"source": source, "destination": there}, "bob"),
    ]
    assert [each.status for each in refused] == [403, 403]
    assert value(nodes, "private") is None


def test_a_purge_spares_the_files_of_other_tables(nodes: Nodes) -> None:
    assert create(nodes, "swapped").status == 200
    names = [{"namespace": ["db"], "name": name} for name in ("swapped", "old")]
    assert ask(nodes, "POST", "tables/rename", {"source": names[0], "destination": names[1]}).status == 204
    assert create(nodes, "swapped").status == 200
    assert ask(nodes, "DELETE", "namespaces/db/tables/old?purgeRequested=true").status == 204
    assert ask(nodes, "GET", "namespaces/db/tables/swapped").status == 200
    twice = {
        "name": "alias",
        "metadata-location": ask(nodes, "GET", "namespaces/db/tables/swapped").json["metadata-location"],
    }
    assert ask(nodes, "POST", "namespaces/db/register", twice).status == 200
    assert ask(nodes, "DELETE", "namespaces/db/tables/alias?purgeRequested=true").status == 400
    assert create(nodes, "outer", location="s3://lake/db").status == 200
    assert ask(nodes, "DELETE", "namespaces/db/tables/outer?purgeRequested=true").status == 400
    assert ask(nodes, "GET", "namespaces/db/tables/swapped").status == 200
    assert ask(nodes, "DELETE", "namespaces/db/tables/outer").status == 204


def test_only_metadata_is_registered(nodes: Nodes) -> None:
    assert nodes.ask_as("alice", "PUT", "/lake/db/notes.txt", b"no table").status == 200
    body = {"name": "notes", "metadata-location": "s3://lake/db/notes.txt"}
    refused = ask(nodes, "POST", "namespaces/db/register", body)
    assert refused.status == 400 and b"no table" not in refused.body


def test_a_retried_create_or_drop_returns_the_first_response(nodes: Nodes) -> None:
    keys = [{"Idempotency-Key": f"018f2c3a-0000-7000-8000-00000000010{number}"} for number in range(2)]
    body = {"name": "twice", "schema": SCHEMA}
    made = [ask(nodes, "POST", "namespaces/db/tables", body, headers=keys[0]) for _ in range(2)]
    assert [each.status for each in made] == [200, 200] and made[0].json == made[1].json
    dropped = [ask(nodes, "DELETE", "namespaces/db/tables/twice", headers=keys[1]) for _ in range(2)]
    assert [each.status for each in dropped] == [204, 204]


def test_a_table_moves_to_another_namespace_and_names_may_have_spaces(nodes: Nodes) -> None:
    assert ask(nodes, "POST", "namespaces", {"namespace": ["my db"]}).status == 200
    assert create(nodes, "moving").status == 200
    source, there = {"namespace": ["db"], "name": "moving"}, {"namespace": ["my db"], "name": "a+b c"}
    assert ask(nodes, "POST", "tables/rename", {"source": source, "destination": there}).status == 204
    assert ask(nodes, "GET", "namespaces/db/tables/moving").status == 404
    for version_text in ("namespaces/my+db/tables/a%2Bb+c", "namespaces/my%20db/tables/a%2Bb%20c"):
        assert ask(nodes, "POST", version_text, setting(version_text)).status == 200
    absent = {"requirements": [], "updates": [{"action": "remove-properties", "removals": ["gone"]}]}
    assert ask(nodes, "POST", "namespaces/my+db/tables/a%2Bb+c", absent).status == 200


def test_the_loser_of_two_commits_to_different_branches_may_try_again(nodes: Nodes) -> None:
    assert create(nodes, "branched").status == 200

    def append(number: int, branch: str, sequence: int, parent: int | None = None) -> Reply:
        snapshot = {
            "snapshot-id": number,
            "sequence-number": sequence,
            "timestamp-ms": 4102444800000 + number,
            "manifest-list": f"s3://lake/db/branched/{number}.avro",
            "summary": {"operation": "append"},
            "schema-id": 0,
        } | ({} if parent is None else {"parent-snapshot-id": parent})
        updates = [
            {"action": "add-snapshot", "snapshot": snapshot},
            {"action": "set-snapshot-ref", "ref-name": branch, "type": "branch", "snapshot-id": number},
        ]
        return ask(nodes, "POST", "namespaces/db/tables/branched", {"requirements": [], "updates": updates})

    assert append(1, "main", 1).status == 200
    assert append(2, "left", 2, parent=1).status == 200
    late = append(3, "right", 2, parent=1)
    assert (late.status, late.json["error"]["type"]) == (409, "CommitFailedException")
    assert append(3, "right", 3, parent=1).status == 200
