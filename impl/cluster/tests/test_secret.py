"""A request is admitted only with a proof of the cluster's secret that was made for this very request."""

import hashlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.base.errors import Unauthorised
from impl.cluster.secret import CHALLENGE, DIGEST, PROOF, Secret

SECRET = Secret("0123456789abcdef")
TARGET = "/internal/v1/slots/3/heads/a%20b?x=1"


def signed(body: bytes = b"") -> dict[bytes, bytes]:
    headers = SECRET.headers("PUT", TARGET, "challenge", hashlib.sha256(body).hexdigest())
    return {name.encode(): value.encode() for name, value in headers.items()}


@given(st.binary(max_size=20))
def test_a_request_signed_with_the_secret_is_admitted_and_its_digest_returned(body: bytes) -> None:
    assert SECRET.check("PUT", TARGET, signed(body)) == hashlib.sha256(body).hexdigest()


@pytest.mark.parametrize("other", ["", "0123456789abcdeF", "0123456789abcdef "])
def test_another_secret_is_refused(other: str) -> None:
    with pytest.raises(Unauthorised, match="the same cluster_secret"):
        Secret(other).check("PUT", TARGET, signed())


@pytest.mark.parametrize(("method", "target"), [("GET", TARGET), ("PUT", TARGET + "0"), ("PUT", TARGET.upper())])
def test_a_proof_fits_no_other_request(method: str, target: str) -> None:
    with pytest.raises(Unauthorised):
        SECRET.check(method, target, signed())


@pytest.mark.parametrize("name", [CHALLENGE, DIGEST, PROOF])
def test_a_header_that_is_missing_or_altered_is_refused(name: bytes) -> None:
    headers = signed()
    for value in (b"", headers[name][:-1], headers[name] + b"0", b"\xff\xfe", b"0" + headers[name][1:]):
        with pytest.raises(Unauthorised):
            SECRET.check("PUT", TARGET, {**headers, name: value})
    del headers[name]
    with pytest.raises(Unauthorised, match="internal API is for nodes"):
        SECRET.check("PUT", TARGET, headers)
