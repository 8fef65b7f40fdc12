"""Encryption never repeats a nonce, which would expose both plaintexts (NIST SP 800-38D, section 8).

A round-trip test cannot detect this, because decryption still succeeds.
"""

import asyncio
from functools import partial

from impl.api.tests.double import NodeDouble
from impl.base.environment import RealRandom
from impl.base.model import WholeBody
from impl.keys.tests.rig import keys_of
from impl.services.encryption.envelope import Method
from impl.services.encryption.frames import FRAME_BYTES, NONCE_BYTES, stored_bytes
from impl.services.encryption.service import Encryption


def test_no_two_frames_under_one_data_key_share_a_nonce_even_if_a_part_is_sent_again() -> None:
    node, body = NodeDouble(), bytes(2 * FRAME_BYTES)
    encryption = Encryption(node, keys_of(node), RealRandom())
    key = asyncio.run(encryption.new_key(Method("AES256")))
    store = partial(node.store, "k", inline_bytes_max=2 * len(body))
    parts = [asyncio.run(encryption.store(store, WholeBody(body), key, number)) for number in (1, 1, 2)]
    nonces = {(part.body or b"")[at : at + NONCE_BYTES] for part in parts for at in (0, stored_bytes(FRAME_BYTES))}
    assert len(nonces) == 6
