"""The test at attachment, and the client's single requests, against stores that differ from S3 as providers do."""

import dataclasses
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Any, cast
from urllib.parse import parse_qs, urlsplit

import pytest
from msgspec.structs import replace

from impl.base.errors import OriginRefused, OriginThrottled, OriginUnavailable, OriginUnusable
from impl.origin.definition.origin import AccessKey, Location, Origin
from impl.origin.remote.client.probe import probe, region_of
from impl.origin.remote.client.requests import OriginRequest
from impl.origin.remote.client.transport import HttpRequest
from impl.origin.shared.lists import WITH_RESTORE_STATUS
from impl.origin.shared.misses import describe
from integration.origin.test_untrusted_responses import Store
from tracegen.amberio.cluster.origin.providers import NO_KMS_DECRYPT, PROFILES, REQUIRED_CONDITIONS, ProviderStore, Rule
from tracegen.amberio.cluster.scripting import xml
from tracegen.amberio.cluster.sim.transport import respond
from tracegen.backends.origin_flaws import StoreRequest
from tracegen.backends.origin_responses import DENIALS, confirmations_of_other_bytes, s3_error
from tracegen.core.cluster import Response

IF_MATCH_OF_WRITES = ("CompleteMultipartUpload If-Match", "CopyObject If-Match", "PutObject If-Match")


def store_with(profile: Sequence[Rule], **known: Any) -> Store:
    def execute(request: StoreRequest) -> Response:
        return respond(store.content, HttpRequest(request.method, request.target, request.headers, b""), request.body)

    store = Store(**known)
    provider = ProviderStore(profile, execute, store.client.clock.monotonic_s)
    store.deviate = lambda it: provider.respond(StoreRequest(it.method, it.url, it.headers, cast(bytes, it.body)))
    return store


@pytest.mark.parametrize("provider", PROFILES)
def test_the_probe_finds_what_each_provider_does_with_conditions_and_leaves_nothing_behind(provider: str) -> None:
    store, delete = store_with(PROFILES[provider]), ("DeleteObject If-Match",)
    found = store.run(probe(store.client, "token"))
    assert found.needs_bare_etags == (provider == "ceph")
    assert found.rejected_conditions == (delete if provider == "aws_before_september_2025" else ())
    assert found.ignored_conditions == (delete if provider == "minio" else found.rejected_conditions)
    assert not store.content.objects and not store.content.uploads


@pytest.mark.parametrize("refusal", [s3_error(412, "PreconditionFailed"), s3_error(501, "NotImplemented")])
def test_a_store_that_fails_true_conditions_is_unsafe(refusal: Response) -> None:
    store = Store(lambda it: refusal if it.method in ("PUT", "POST") and "if-match" in it.headers else it)
    found = store.run(probe(store.client, "token"))
    assert found.rejected_conditions == found.ignored_conditions == IF_MATCH_OF_WRITES
    assert not found.needs_bare_etags


def test_a_store_that_ignores_an_etag_without_quotes_is_unsafe() -> None:
    store = Store(lambda it: s3_error(412, "PreconditionFailed") if _has_quoted_condition(it) else it)
    store.flaw = "write_ignores_if_match"
    assert store.run(probe(store.client, "token")).ignored_conditions == IF_MATCH_OF_WRITES


def _has_quoted_condition(request: HttpRequest) -> bool:
    return request.method in ("PUT", "POST") and '"' in request.headers.get("if-match", "")


@pytest.mark.parametrize("error", [s3_error(409, "ConditionalRequestConflict"), s3_error(500, "InternalError")])
def test_one_error_at_any_point_does_not_change_what_the_probe_finds(error: Response) -> None:
    def probed(failing: int) -> tuple[Store, tuple[str, ...]]:
        numbers = count()
        store = Store(lambda it: error if "if-match" in it.headers and next(numbers) == failing else it)
        store.flaw = "delete_ignores_if_match"
        return store, store.run(probe(store.client, "token")).ignored_conditions

    for failing in range(13):
        store, ignored = probed(failing)
        assert ignored == ("DeleteObject If-Match",) and not store.content.objects


def _findings(store: Store) -> Origin:
    return replace(store.run(probe(store.client, "token")), exclusive_since_ms=0)


@pytest.mark.parametrize(("denial", "flaw"), [(DENIALS[0], "batch_ignores_if_match"), (DENIALS[-1], "none")])
def test_one_rejection_of_the_key_or_bucket_does_not_change_what_the_probe_finds(denial: Response, flaw: str) -> None:
    def store_that_denies(number: int) -> Store:
        store = Store(lambda it: denial if store.requests == number else it)
        store.flaw = flaw
        return store

    expected = _findings(healthy := store_that_denies(0))
    assert bool(expected.ignored_conditions) == (flaw != "none")
    for number in range(1, healthy.requests + 1):
        with suppress(OriginUnusable):  # The probe may fail, as long as it finds nothing false.
            assert _findings(store_that_denies(number)) == expected, number


def test_a_store_that_always_rejects_the_signature_of_an_empty_segment_passes_the_probe() -> None:
    store = Store(lambda it: s3_error(403, "SignatureDoesNotMatch") if "s//" in it.url else it)
    assert _findings(store).merges_slashes and not store.content.objects


def test_a_store_whose_etags_are_not_md5s_passes_the_probe() -> None:
    def with_other_etags(request: HttpRequest) -> Response:
        response = respond(store.content, request, cast(bytes, request.body))
        return dataclasses.replace(response, headers={**response.headers, b"etag": b'"%b"' % (b"0" * 32)})

    store = Store(with_other_etags)
    assert not _findings(store).has_md5_etags and not store.content.objects


def test_a_write_that_is_confirmed_but_not_stored_fails_the_probe() -> None:
    def confirm(lost: int, request: HttpRequest) -> HttpRequest | Response:
        if request.method != "PUT" or "uploadId" in request.url or "x-amz-copy-source" in request.headers:
            return request
        writes.append(request)
        return confirmations_of_other_bytes({}, cast(bytes, request.body))[0] if len(writes) == lost else request

    writes: list[HttpRequest] = []
    _findings(Store(partial(confirm, 0)))
    assert writes
    for lost in range(1, len(writes) + 1):
        writes.clear()
        with pytest.raises(OriginUnavailable):
            _findings(Store(partial(confirm, lost)))


def test_a_conflict_that_never_ends_fails_the_probe() -> None:
    store = Store(lambda it: s3_error(409, "ConditionalRequestConflict") if "if-none-match" in it.headers else it)
    with pytest.raises(OriginThrottled):
        store.run(probe(store.client, "token"))


@pytest.mark.parametrize("mode", ["shared", "write_back"])
def test_a_policy_that_requires_conditions_passes_the_probe(mode: str) -> None:
    store = store_with([REQUIRED_CONDITIONS], mode=mode)
    found = store.run(probe(store.client, "token"))
    assert found.ignored_conditions == ("CopyObject If-Match", "CopyObject If-None-Match")
    assert (found.merges_slashes, found.lists_in_order, found.omits_empty_folders) == (False, True, True)
    assert not store.content.objects


@pytest.mark.parametrize(
    ("is_denied", "cause"),
    [
        (lambda it: "if-match" in it.headers, "denies PutObject with If-Match"),
        (lambda it: "if-none-match" in it.headers, "only with If-Match"),
        (lambda it: "?uploads" in it.url, "denies CompleteMultipartUpload"),
    ],
)
def test_a_policy_that_rules_out_an_exclusive_mode_is_named(is_denied: Callable[[Any], bool], cause: str) -> None:
    store = store_with([REQUIRED_CONDITIONS], mode="write_back")
    allow = store.deviate
    store.deviate = lambda it: s3_error(403, "AccessDenied") if it.method != "DELETE" and is_denied(it) else allow(it)
    with pytest.raises(OriginRefused, match=cause):
        store.run(probe(store.client, "token"))
    assert not store.content.objects


@pytest.mark.parametrize("size_bytes", [1, 9 * 1024 * 1024])
def test_unconditional_writes_get_a_true_condition_where_the_policy_requires_one(size_bytes: int) -> None:
    store = store_with([REQUIRED_CONDITIONS])
    for body in (b"a" * size_bytes, b"b" * size_bytes):
        etag = store.run(store.bucket.put("site/k", body))
        assert store.run(store.bucket.head("site/k")).etag == etag
    for _ in range(2):
        store.run(store.bucket.delete("site/k"))
    assert not store.content.objects and not store.content.uploads
    store.run(store.bucket.put("site/new", b"x" * size_bytes))
    assert sum(count for (_, outcome), count in store.client.link.outcomes.items() if outcome == "refusal") == 2


def test_an_optional_header_that_the_store_has_rejected_is_not_sent_again() -> None:
    store = store_with(PROFILES["s3proxy"])
    for _ in range(3):
        store.run(store.client.call(OriginRequest("GET", None, {"list-type": "2"}, WITH_RESTORE_STATUS)))
    assert store.requests == 4


def test_a_head_needs_no_permission_to_decrypt() -> None:
    store = store_with([NO_KMS_DECRYPT])
    etag = store.run(store.bucket.put("site/k", b"body"))
    assert store.run(describe(store.client, "k")).etag == etag


def _redirecting(status: int, region: str, endpoint_url: str | None = None) -> tuple[Store, list[str]]:
    """Return a store that redirects all requests not signed for eu-west-1, and the list of the hosts that it sees."""
    hosts: list[str] = []
    code = {301: "PermanentRedirect", 307: "TemporaryRedirect", 400: "AuthorizationHeaderMalformed"}[status]

    def redirect(request: HttpRequest) -> Response:
        hosts.append(urlsplit(request.url).netloc)
        if "/eu-west-1/" in request.headers["authorization"]:
            return Response(200, {b"etag": b'"e"'}, b"")
        if status == 400:
            return Response(400, {}, xml(Error=xml(Code=code, Region=region)).encode())
        headers = {b"x-amz-bucket-region": region.encode(), b"location": b"https://other.example/k"}
        return Response(status, headers, xml(Error=xml(Code=code, Endpoint="other.example")).encode())

    store, origin = Store(redirect), Origin("id", Location("photos", endpoint_url=endpoint_url))
    store.client = dataclasses.replace(store.client, origin=origin, key=AccessKey("id", "secret"))
    return store, hosts


@pytest.mark.parametrize("status", [301, 307, 400])
@pytest.mark.parametrize("method", ["GET", "PUT"])
def test_a_shared_origin_at_aws_is_used_in_the_region_that_it_names(method: str, status: int) -> None:
    store, hosts = _redirecting(status, "eu-west-1")
    for _ in range(2):
        store.run(store.client.send(OriginRequest(method, "k", {"tagging": ""})))
    assert hosts == [f"photos.s3.{region}.amazonaws.com" for region in ("us-east-1", "eu-west-1", "eu-west-1")]
    assert store.run(region_of(store.client)) == "eu-west-1" and not store.client.link.traffic.trouble


def test_a_streamed_write_that_is_redirected_fails_without_effect_and_its_retry_succeeds() -> None:
    async def body() -> AsyncIterator[bytes]:
        yield b"x"

    store, hosts = _redirecting(301, "eu-west-1")
    with pytest.raises(OriginUnavailable, match="nothing was written"):
        store.run(store.client.send(OriginRequest("PUT", "k", body=body())))
    store.run(store.client.send(OriginRequest("PUT", "k", body=body())))
    assert len(hosts) == 2


@pytest.mark.parametrize("status", [301, 307])
@pytest.mark.parametrize(
    ("region", "endpoint_url"), [("", None), ("other.example/", None), ("s3", None), ("eu-north-1", "http://store")]
)
def test_a_host_that_a_redirect_names_is_reported_to_operators_and_gets_no_request(
    region: str, endpoint_url: str | None, status: int
) -> None:
    store, hosts = _redirecting(status, region, endpoint_url)
    with pytest.raises(OriginUnavailable, match="nothing was written") as raised:
        store.run(store.client.send(OriginRequest("PUT", "k")))
    assert set(hosts) == {"store" if endpoint_url else "photos.s3.us-east-1.amazonaws.com"}
    assert "other.example" not in str(raised.value) and store.client.link.traffic.trouble == raised.value.detail
    assert raised.value.detail.endswith("the endpoint other.example") and region.strip("/") in raised.value.detail


def _pages_of_versions(following: Callable[[int], int]) -> Store:
    """Return a store with the versions 0 to 2 of a key, which lists one in each page."""

    def page(request: HttpRequest) -> Response:
        query = parse_qs(urlsplit(request.url).query)
        number = int(query.get("version-id-marker", ["0"])[0])
        assert not number or query["key-marker"] == ["a b"]
        listed = xml(Version=xml(Key="a+b", VersionId=number, IsLatest="false"), EncodingType="url")
        more = xml(IsTruncated=str(number < 2).lower(), NextKeyMarker="a+b", NextVersionIdMarker=following(number))
        return Response(200, {}, xml(ListVersionsResult=listed + more).encode())

    return Store(page)


def test_all_versions_are_listed_although_pages_are_short() -> None:
    store = _pages_of_versions(lambda number: number + 1)
    versions = store.run(store.bucket.native.list_versions("a b"))
    assert [(each.key, each.id) for each in versions] == [("a b", "0"), ("a b", "1"), ("a b", "2")]


def test_a_list_of_versions_that_does_not_advance_is_an_outage() -> None:
    store = _pages_of_versions(lambda _: 1)
    with pytest.raises(OriginUnavailable, match="does not end"):
        store.run(store.bucket.native.list_versions("a b"))
