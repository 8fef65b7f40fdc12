"""Tests of sealing secrets with master keys, and of the canary that detects a node with a wrong key."""

import asyncio
import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.api.tests.double import NodeDouble
from impl.base.errors import BadSeal, KeyUnavailable
from impl.config.storage import DEFAULT_KEY
from impl.keys.tests.rig import keys_of

KEYS = keys_of(NodeDouble()).keys


@given(st.binary(), st.text())
def test_a_secret_opens_only_in_its_own_context(secret: bytes, context: str) -> None:
    sealed = KEYS.current[DEFAULT_KEY].seal(secret, context)
    assert KEYS.open(sealed, context) == secret
    with pytest.raises(BadSeal):
        KEYS.open(sealed, context + "x")


def test_no_altered_or_shortened_text_opens() -> None:
    sealed = KEYS.current[DEFAULT_KEY].seal(b"four", "")
    for at, character in enumerate(sealed):
        for altered in (sealed[:at], sealed[:at] + ("0" if character != "0" else "1") + sealed[at + 1 :]):
            with pytest.raises((BadSeal, KeyUnavailable)):
                KEYS.open(altered, "")


def test_the_first_version_seals_and_all_versions_open() -> None:
    node = NodeDouble()
    old, both = keys_of(node, "old"), keys_of(node, "new", "old")
    assert both.open(asyncio.run(old.seal(b"1", "")), "") == b"1"
    assert keys_of(node, "new").open(asyncio.run(both.seal(b"2", "")), "") == b"2"


def test_a_node_with_a_wrong_key_seals_nothing() -> None:
    node = NodeDouble()
    asyncio.run(keys_of(node, "right").seal(b"", ""))
    with pytest.raises(KeyUnavailable, match="lacks"):
        asyncio.run(keys_of(node, "wrong").seal(b"", ""))


def test_no_error_shows_the_fingerprint_of_a_key() -> None:
    node = NodeDouble()
    right, wrong = keys_of(node, "right"), keys_of(node, "wrong")
    sealed = asyncio.run(right.seal(b"secret", ""))
    with pytest.raises(KeyUnavailable) as sealing:
        asyncio.run(wrong.seal(b"", ""))
    with pytest.raises(KeyUnavailable) as opening:
        wrong.open(sealed, "")
    with pytest.raises(BadSeal) as altered:
        right.open(sealed[:-4], "")
    assert not re.search("[0-9a-f]{16}", f"{sealing.value} {opening.value} {altered.value}")


def test_a_token_shows_no_fingerprint_and_opens_as_long_as_its_key_is_configured() -> None:
    node = NodeDouble()
    old, both = keys_of(node, "old"), keys_of(node, "new", "old")
    token = asyncio.run(old.seal_token(b"secret", "session"))
    assert old.keys.current[DEFAULT_KEY].key_id not in token
    assert both.open(token, "session") == b"secret"
    for keys, context in ((both, "another purpose"), (keys_of(node, "new"), "session")):
        with pytest.raises(BadSeal):
            keys.open(token, context)
