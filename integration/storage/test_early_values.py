"""The services read what the conversion of the early formats has made of their registers."""

import json
from pathlib import Path

import msgspec
import pytest

from impl.base.model import Applied, Ballot, Head, Register
from impl.components.logtier import heads
from impl.components.logtier.hot.engine import LogRow
from impl.config.tiers import ArchiveSettings, S3ArchiveSettings
from impl.node.tests.rig import SETTINGS
from impl.origin.definition.configured import default_origin
from impl.services import outbox
from impl.services.rules import bucket as buckets
from impl.storage import early

DOCUMENTS = {
    "policy": "{}",
    "cors": [{"allowed_origins": ["*"], "allowed_methods": ["GET"], "allowed_headers": [], "max_age_s": 7, "id": None}],
    "tags": [{"key": "key", "value": "id"}],
    "website": {"IndexDocument": {"Suffix": "i"}, "RoutingRules": {"RoutingRule": [{"Redirect": {"HostName": "h"}}]}},
}


def head_with(body: bytes) -> Head:
    attributes = ("created-ms", "1"), ("owner", "alice"), ("region", ""), ("creation-id", "c")
    return Head(1, False, "e", len(body), "", 0, body, (), (Applied("w", 1, "e", len(body), False),), attributes)


def from_register(path: str, head: Head) -> Head | None:
    return early.register(path, Register(Ballot(1, "n1"), Ballot(1, "n1"), head), early.NO_ARCHIVE).head


@pytest.mark.parametrize("is_logged", [False, True])
def test_a_bucket_keeps_its_tags_cors_rules_and_routing_rules(is_logged: bool) -> None:
    old = head_with(json.dumps(DOCUMENTS).encode())
    head = heads.head_in(LogRow("/b/data", 1, 1, heads.encode(old))) if is_logged else from_register("/b/data", old)
    assert head is not None and head.size_bytes == len(head.body or b"") and early.bucket_head(head) == head
    documents = buckets.of_head("data", head).documents
    assert (documents.policy, documents.tags) == ("{}", (buckets.Tag("key", "id"),))
    assert documents.cors == (buckets.CorsRule(("*",), ("GET",), max_age_s=7),)
    assert documents.website is not None
    assert [rule.redirect.host_name for rule in documents.website.routing_rules or ()] == ["h"]


def test_an_outbox_keeps_its_confirmed_and_unconfirmed_changes() -> None:
    applied = Applied("w", 4, "e", 1, False)
    start = ["id", "w", "ObjectCreated:Put", 5, "alice", ["s3_put_object"], [["hook", "rule"]]]
    head = from_register("/o/data/key", head_with(msgspec.msgpack.encode([[*start, applied], [*start, None]])))
    assert head is not None
    entries = msgspec.msgpack.decode(head.body or b"", type=outbox.Entries)
    assert [(entry.owner, entry.applied) for entry in entries] == [("alice", applied), ("alice", None)]


@pytest.mark.parametrize(
    "archive",
    [
        ArchiveSettings(kind="directory", directory=Path("some/../where"), key_prefix="p/"),
        ArchiveSettings(kind="s3", s3=S3ArchiveSettings(bucket="cold")),
    ],
)
def test_converted_heads_name_the_configured_default_origin(archive: ArchiveSettings) -> None:
    origin = default_origin(msgspec.structs.replace(SETTINGS, archive=archive))
    assert origin is not None and origin.id == early.origin_id(archive)
