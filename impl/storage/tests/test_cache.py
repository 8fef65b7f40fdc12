"""The cache of registers keeps within its bound, whatever makes a head large."""

import msgspec
from hypothesis import given
from hypothesis import strategies as st

from impl.base.model import UNPROMISED, PartRef, Version, head_of
from impl.storage.register_cache import RegisterCache


@given(st.integers(1, 50), st.integers(0, 5000), st.integers(0, 50), st.integers(0, 5000))
def test_a_cache_entry_is_charged_at_least_its_encoded_size(
    versions: int, body_bytes: int, parts: int, note_bytes: int
) -> None:
    refs, attributes = (PartRef("0" * 64, 1),) * parts, (("note", "x" * note_bytes),)
    version = Version(1, False, "0" * 32, 1, "text/plain", 0, bytes(body_bytes), refs, attributes)
    register = msgspec.structs.replace(UNPROMISED, head=head_of(versions, (version,) * versions, (), 0))
    cache = RegisterCache(0)
    cache.put("path", register)
    assert cache.size[1] >= len(msgspec.msgpack.encode(register))
