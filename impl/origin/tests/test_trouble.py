"""An origin's health is derived from its responses, and clients retry refusals that may be temporary."""

import asyncio
from collections.abc import Callable
from unittest.mock import AsyncMock, Mock, patch

import pytest

from impl.base.environment import RealClock
from impl.base.errors import OriginError
from impl.origin.definition.origin import Location, Origin
from impl.origin.remote.client.endpoints import Variant
from impl.origin.remote.client.probe import PROBE_KEY
from impl.origin.remote.client.requests import OriginRequest
from impl.origin.remote.client.transport import HttpRequest
from impl.origin.remote.connections import Origins

ORIGIN = Origin("id", Location("cloud"), "anonymous")
OK, DENIED = (200, ""), (403, "AccessDenied")


class Store:
    """An origin whose `policy` returns the status and the error code for a URL, and one node's view of it."""

    def __init__(self, policy: Callable[[str], tuple[int, str]]) -> None:
        self.policy = policy
        context = Mock(clock=RealClock(), settings=Mock(archive=Mock(kind="none", s3=None)))
        environment = Mock(open_transport=AsyncMock(return_value=self), variant=Variant)
        self.origins = Origins(context, environment, Mock(), Mock())

    async def send(self, request: HttpRequest) -> Mock:
        status, code = self.policy(request.url)
        body = f"<Error><Code>{code}</Code></Error>" if code and request.method != "HEAD" else ""
        return Mock(
            status=status,
            headers={"last-modified": "Wed, 01 Jan 2025 00:00:00 GMT", "etag": "e", "content-length": "0"},
            read=AsyncMock(side_effect=[body.encode(), b""]),
        )

    def request(self, key: str, method: str = "GET") -> OriginError | None:
        try:
            asyncio.run(asyncio.run(self.origins.client("edge", ORIGIN)).call(OriginRequest(method, key)))
        except OriginError as error:
            return error
        return None

    def trouble(self) -> str | None:
        asyncio.run(self.origins.probe("edge", ORIGIN))
        return self.origins.link("edge").traffic.trouble


@pytest.mark.parametrize("refusal", [(403, "InvalidAccessKeyId"), (400, "ExpiredToken"), (400, ""), DENIED])
def test_an_origin_that_refuses_all_reads_is_unhealthy_until_a_read_succeeds(refusal: tuple[int, str]) -> None:
    store = Store(lambda _: OK)
    store.request("k")
    store.policy = lambda url: OK if "list-type" in url else refusal
    with patch("impl.origin.remote.client.link.log") as log:
        store.request("k")
        assert store.trouble() and store.trouble()
    log.warning.assert_called_once()
    store.policy = lambda url: DENIED if "absent" in url else OK
    assert store.trouble() is None


@pytest.mark.parametrize("allowed", ["public", "absent"])
def test_a_denied_prefix_or_probe_does_not_make_an_origin_unhealthy(allowed: str) -> None:
    store = Store(lambda url: OK if allowed in url else DENIED)
    assert store.trouble() is store.trouble() is None
    for key in ("public", *(f"private/{number}" for number in range(5))):
        store.request(key)
    assert store.trouble() is None


@pytest.mark.parametrize(
    ("refusal", "status"), [((400, "ExpiredToken"), 503), ((403, "InvalidAccessKeyId"), 503), (DENIED, 403)]
)
def test_a_refused_head_has_the_error_of_a_get(refusal: tuple[int, str], status: int) -> None:
    error = Store(lambda _: refusal).request("k", "HEAD")
    assert error is not None and (error.status, error.reply.code) == (status, refusal[1])


@pytest.mark.parametrize("answer", [OK, (412, "PreconditionFailed"), (404, "NoSuchKey")])
def test_denied_writes_make_an_origin_unhealthy_only_while_a_test_write_is_denied_too(answer: tuple[int, str]) -> None:
    store = Store(lambda url: DENIED if "written" in url or PROBE_KEY in url else OK)
    assert store.trouble() is None
    store.request("written", "PUT")
    store.request("k")
    assert store.origins.link("edge").needs_probe
    assert store.trouble() == "it takes no writes: it answers 403 AccessDenied"
    store.policy = lambda url: DENIED if "written" in url else answer
    store.request("written", "PUT")
    assert store.trouble() is None and not store.origins.link("edge").needs_probe


def test_an_origin_that_denies_the_usual_test_write_is_healthy_while_it_takes_other_writes() -> None:
    store = Store(lambda url: DENIED if "private" in url or PROBE_KEY in url else OK)
    assert store.request("public", "PUT") is None
    store.request("private", "PUT")
    assert store.trouble() is None
    store.policy = lambda url: OK if "absent" in url else DENIED
    store.request("public", "PUT")
    assert store.trouble() == "it takes no writes: it answers 403 AccessDenied"


@pytest.mark.parametrize("code", ["", "NoSuchBucket"])
def test_an_unconfirmed_404_to_a_head_request_does_not_mark_an_origin_healthy(code: str) -> None:
    store = Store(lambda _: (404, code))
    store.request("k")
    with patch("impl.origin.remote.client.link.log") as log:
        store.request("k", "HEAD")
    log.info.assert_not_called()
