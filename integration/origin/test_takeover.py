"""A new cluster that takes over its origin gets every object that S3 clients can write, under the same key."""

from collections.abc import Iterator
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from impl.access.acl import PRIVATE, PUBLIC_READ
from impl.api.s3.wire.metadata import of_acl, with_tags
from impl.base.model import Attributes, Head
from impl.config.tiers import KEY_BYTES_MAX
from impl.node.interface import Listing
from impl.node.tests.rig import SETTINGS, context_of
from impl.origin.definition.origin import Location, Origin
from impl.origin.exclusive.reading.importer import Importer
from impl.origin.exclusive.reading.known import KnownKeys
from impl.origin.exclusive.reading.lookup import Lookup
from impl.origin.exclusive.reading.overlay import Overlay
from impl.origin.exclusive.resolver import Resolver
from impl.origin.remote.bucket import labels
from impl.origin.remote.bucket.interface import OriginBucket
from impl.origin.remote.bucket.remote import RemoteBucket
from impl.protocol.change import apply
from impl.protocol.operations import Change
from impl.services.rules.bucket import Tag
from integration.origin.buckets import PART_BYTES, Opened, bucket_of, in_own_server, opened
from integration.support import presets
from integration.support.cluster import Nodes
from integration.support.cluster import running as running_nodes
from integration.support.moto_server import Moto, in_xml, running

pytestmark = pytest.mark.gate

BUCKET = "photos"
PREFIX = "cluster/"
ODD = (
    *("../../x", "a//b", "/etc/passwd", "/", "//", ".", "..", "a/../b", "a/./b", "a/", "\0", "a\nb", "\x7f", "\x85"),
    *("e\u0301", "é", "%2F", "a+b c", "=m", "x" * 300, "\U0001f600" * 200),
)
legal_keys = st.text(st.characters(exclude_categories=["Cs"]), min_size=1, max_size=60) | st.sampled_from(ODD)
EXAMPLES = {"directory": 15, "simulated": 40, "s3": 1, "own server": 3}


@pytest.fixture(scope="module")
def own_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with running_nodes(Nodes(tmp_path_factory.mktemp("archive"), 1, preset=presets.S3)) as nodes:
        yield nodes


@pytest.fixture(scope="module")
def moto() -> Iterator[Moto]:
    with running() as server:
        yield server


class Registers:
    """The reader, coordinator and lister of a cluster without replication."""

    def __init__(self) -> None:
        self.heads: dict[str, Head] = {}

    async def head(self, path: str) -> Head | None:
        return self.heads.get(path)

    async def run(self, path: str, change: Change, **_: object) -> Mock:
        result = apply(change, self.heads.get(path))
        if result.head:
            self.heads[path] = result.head
        return Mock(result=result)

    async def page(self, prefix: str, limit: int, after: str | None, *_: bool, **__: bool) -> Listing:
        paths = sorted(path for path in self.heads if path.startswith(prefix) and path > (after or ""))
        return Listing([(path, self.heads[path]) for path in paths], None)


async def taken_over(of: Opened, keys: list[str]) -> list[str]:
    """Put these objects into the origin of a new cluster; returns what that lists, in pages."""
    for key in keys:
        await of.origin_bucket.put(PREFIX + key, key.encode())
    registers: Any = Registers()
    context = context_of(
        settings=SETTINGS,
        store=Mock(),
        liveness=Mock(),
        topology=Mock(),
        site_name="site",
    )
    origins = Mock(default=Origin("o", Location(prefix=PREFIX, directory="/any"), scope="all", mode="none"))
    origins.open().guarded.return_value = of.origin_bucket
    resolver = Resolver(context, origins, registers.head, Mock(), lambda _: False, default_was_there=True)
    importer = Importer(context, resolver, registers, registers, Mock(), Mock())
    lookup = Lookup(context, resolver, registers, registers, Mock(), importer, KnownKeys(AsyncMock(), AsyncMock()))
    overlay = Overlay(context, resolver, lookup, registers)
    paths, after = list[str](), None
    while page := await overlay.page("", 7, after, False, False, False):
        paths += (path for path, _ in page.items)
        if (after := page.next_after) is None:
            break
    return paths


@pytest.mark.deep
@pytest.mark.parametrize("kind", EXAMPLES)
def test_every_legal_key_of_a_bucket_is_taken_over_as_it_is(kind: str, moto: Moto, own_server: Nodes) -> None:

    @settings(max_examples=EXAMPLES[kind], deadline=None, suppress_health_check=list(HealthCheck))
    @given(st.lists(legal_keys, min_size=1, max_size=12, unique=True))
    @example(list(ODD))
    def all_are_there(keys: list[str]) -> None:
        with in_own_server(own_server) if kind == "own server" else opened(kind, moto) as origin_bucket:
            spelled = keys if origin_bucket.can_have_any_key else sorted({in_xml(key) for key in keys} - {""})
            left_bytes = KEY_BYTES_MAX - len(f"{PREFIX}{BUCKET}/")
            paths = [f"{BUCKET}/{key}" for key in spelled if len(key.encode()) <= left_bytes]
            assert origin_bucket.run(taken_over(origin_bucket, paths)) == sorted(paths)

    all_are_there()


HEADERS = ("cache-control", "content-disposition", "content-encoding", "content-language", "x-amz-meta-u")
values = st.text(
    st.characters(min_codepoint=0x20, max_codepoint=0xFF, exclude_categories=["Cc"]), min_size=1, max_size=40
).filter(lambda text: text == text.strip())
dates = st.sampled_from(("Thu, 01 Dec 1994 16:00:00 GMT", "0", "Thursday, 01-Dec-94 16:00:00 GMT"))
tags = st.dictionaries(st.text("ab é_=+@:/", min_size=1, max_size=9), st.text("ab é_=+@:/", max_size=9), max_size=10)
rights = st.builds(
    lambda tags, is_public: dict(with_tags(of_acl(PUBLIC_READ if is_public else PRIVATE), tags)),
    tags.map(lambda found: [Tag(key, value) for key, value in found.items()]),
    st.booleans(),
)
sent = st.builds(
    lambda headers, rights: headers | rights,
    st.dictionaries(st.sampled_from(HEADERS), values) | st.builds(lambda date: {"expires": date}, dates),
    rights,
)
CAFE = "café".encode().decode("latin-1")
"""Header text has one character per byte."""


@pytest.mark.deep
@pytest.mark.parametrize("kind", ["directory", "simulated", "s3"])
def test_an_object_is_taken_over_with_the_headers_tags_and_acl_it_was_written_with(kind: str, moto: Moto) -> None:
    async def scenario(origin_bucket: OriginBucket, headers: dict[str, str], body: bytes) -> Attributes:
        head = Head(1, False, "e", len(body), "text/plain", 0, body, (), (), tuple(headers.items()))
        label = labels.label(head, "c1", "")
        about = {"content_type": label.content_type, "metadata": label.metadata, "headers": label.headers}
        await origin_bucket.put("k", body, **about)  # type: ignore[arg-type]
        return labels.attributes(await origin_bucket.head("k"))

    with opened(kind, moto) as origin_bucket:

        @settings(max_examples=40, deadline=None, suppress_health_check=list(HealthCheck))
        @given(sent, st.sampled_from((b"", b"x" * 3 * PART_BYTES)))
        @example({"content-encoding": "gzip", "x-amz-meta-u": CAFE}, b"x")
        @example({"x-amz-acl": "public-read", "x-amz-tagging": "a=b&caf%C3%A9="}, b"x")
        def all_come_back(headers: dict[str, str], body: bytes) -> None:
            assert dict(origin_bucket.run(scenario(origin_bucket.origin_bucket, headers, body))) == headers

        all_come_back()


@pytest.mark.parametrize("body", [b"small", b"in parts" * PART_BYTES])
def test_other_clients_of_the_origin_see_an_objects_headers(moto: Moto, body: bytes) -> None:
    headers = {
        "cache-control": "no-cache",
        "content-disposition": "attachment",
        "content-encoding": "gzip",
        "content-language": "fr",
        "expires": "Thu, 01 Dec 1994 16:00:00 GMT",
    }
    with opened("s3", moto) as origin_bucket:
        origin_bucket.run(origin_bucket.origin_bucket.put("k", body, headers=headers))
        assert isinstance(origin_bucket.origin_bucket, RemoteBucket)
        seen = moto.client.head_object(Bucket=bucket_of(origin_bucket.origin_bucket), Key="k")
    found = {name: seen["ResponseMetadata"]["HTTPHeaders"].get(name) for name in headers}
    assert found == headers


def test_origin_keys_that_are_not_valid_paths_are_not_listed(moto: Moto) -> None:
    strange = ["/etc/passwd", "..//x", "A\nB", "e\u0301"]
    with opened("simulated", moto) as origin_bucket:
        listed = origin_bucket.run(taken_over(origin_bucket, [*strange, "photos/cat.jpg", "native path"]))
    assert listed == ["native path", "photos/cat.jpg"]
