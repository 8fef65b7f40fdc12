"""Promises that a round trip cannot test: a data key opens only at its own path, and no nonce is repeated.

A repeated nonce would expose both plaintexts (NIST SP 800-38D, section 8).
"""

import asyncio
import hashlib
from contextlib import nullcontext
from functools import partial
from unittest.mock import AsyncMock

import pytest
from cryptography.exceptions import InvalidTag
from msgspec.structs import replace

from impl.api.tests.double import NodeDouble
from impl.base.environment import RealRandom
from impl.base.errors import BadEnvelope
from impl.base.model import Stored, WholeBody
from impl.keys.tests.rig import keys_of
from impl.protocol.operations import NO_CONDITION
from impl.services.encryption.envelope import Custodian, Method
from impl.services.encryption.frames import FRAME_BYTES, NONCE_BYTES, stored_bytes
from impl.services.encryption.service import Encryption
from impl.services.rules.bucket import Bucket


def test_no_two_frames_under_one_data_key_share_a_nonce_even_if_a_part_is_sent_again() -> None:
    node, body = NodeDouble(), bytes(2 * FRAME_BYTES)
    encryption = Encryption(node, keys_of(node), RealRandom())
    key = asyncio.run(encryption.new_key("k", Method("AES256")))
    store = partial(node.store, "k", inline_bytes_max=2 * len(body))
    parts = [asyncio.run(encryption.store(store, WholeBody(body), key, number)) for number in (1, 1, 2)]
    nonces = {(part.body or b"")[at : at + NONCE_BYTES] for part in parts for at in (0, stored_bytes(FRAME_BYTES))}
    assert len(nonces) == 6


@pytest.mark.parametrize("method", [Method("AES256"), Method("aws:kms", "in-vault"), Method("customer")])
def test_a_data_key_opens_only_at_its_own_path_even_if_its_binding_is_removed_or_replaced(method: Method) -> None:
    node, vault, customer_key = NodeDouble(), AsyncMock(), bytes(32)
    vault.new_key.return_value, vault.open.return_value = (bytes(32), "vault:v1:"), bytes(32)  # It ignores the context.
    encryption = Encryption(node, keys_of(node), RealRandom(), vault)
    envelope = asyncio.run(encryption.new_key("ours/secret", method, customer_key)).envelope
    assert asyncio.run(encryption.open("ours/secret", envelope, customer_key)).envelope == envelope
    for path in ("ours/public", "theirs/secret"):
        theirs = asyncio.run(encryption.new_key(path, Method("AES256"))).envelope
        for binding in (envelope.binding, theirs.binding, b""):
            with pytest.raises(BadEnvelope):
                asyncio.run(encryption.open(path, replace(envelope, binding=binding), customer_key))


@pytest.mark.parametrize("signed_since_ms", [0, 2000, 2001])
def test_a_doubted_envelope_opens_only_if_the_operator_vouches_for_its_time(signed_since_ms: int) -> None:
    node = NodeDouble()
    encryption = Encryption(node, keys_of(node), RealRandom(), signed_since_ms=signed_since_ms)
    key = asyncio.run(encryption.new_key("k", Method("AES256")))
    doubted = replace(key.envelope, binding=b"", format=1, doubted_ms=2000)
    with nullcontext() if signed_since_ms > 2000 else pytest.raises(BadEnvelope):
        assert asyncio.run(encryption.open("k", doubted)).envelope == doubted


def test_an_envelope_that_is_made_to_look_like_an_unbound_one_does_not_decrypt_its_body() -> None:
    node = NodeDouble()
    encryption = Encryption(node, keys_of(node), RealRandom())
    key = asyncio.run(encryption.new_key("ours/secret", Method("AES256")))
    sealed = key.cipher.encrypt(bytes(NONCE_BYTES), b"body", None)
    downgraded = asyncio.run(encryption.open("ours/public", replace(key.envelope, binding=b"", format=1)))
    with pytest.raises(InvalidTag):
        downgraded.cipher.decrypt(bytes(NONCE_BYTES), sealed, None)


def test_a_data_key_opens_in_its_own_bucket_and_in_those_of_its_owner_only() -> None:
    node = NodeDouble()
    encryption = Encryption(node, keys_of(node), RealRandom())
    own = Bucket("data", 0, "alice", "", creation_id="first")
    envelope = asyncio.run(encryption.new_key("data/k", Method("AES256"), bucket=own)).envelope
    handed_over = replace(own, owner="bob")
    for bucket in (own, handed_over, handed_over.restored("a").restored("b"), replace(own, creation_id="second")):
        assert asyncio.run(encryption.open("data/k", envelope, bucket=bucket)).envelope == envelope
    theirs = replace(handed_over, creation_id="second")
    forged = [replace(envelope, custodian=each) for each in (None, Custodian("second", "bob"))]
    for each in (envelope, *forged, replace(envelope, custodian=None, format=2)):
        with pytest.raises(BadEnvelope):
            asyncio.run(encryption.open("data/k", each, bucket=theirs))


def test_the_etag_of_a_write_under_sse_kms_is_opaque_and_equal_for_its_retry_during_a_rotation() -> None:
    node, kms = NodeDouble(), Method("aws:kms")

    def stored(write_id: str | None, body: bytes, *secrets: str) -> Stored:
        encryption = Encryption(node, keys_of(node, *secrets), RealRandom())
        return asyncio.run(encryption.store_in(None, "k", WholeBody(body), 100, kms, write_id))[0]

    first = stored("id", b"body", "old", "new")
    asyncio.run(node.write("k", first, condition=NO_CONDITION, write_id="id", content_type=""))
    assert stored("id", b"body", "new", "old").etag == first.etag
    others = [stored(*each, "old", "new").etag for each in (("id", b"other"), ("other", b"body"), (None, b"body"))]
    assert len({first.etag, *others, hashlib.md5(b"body").hexdigest()}) == 5
