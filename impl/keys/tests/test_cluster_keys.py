"""Sealing, and the canary."""

import asyncio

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
