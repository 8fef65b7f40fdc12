"""The hashes by which sharded systems assign keys to slots. A manifest names the one that its system uses."""

import binascii
import re
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Final, Literal

import xxhash

HashName = Literal["crc16", "crc32", "decimal", "xxh64", "xxh3_64"]

HASHES: Final[Mapping[HashName, Callable[[bytes], int]]] = {
    "crc16": lambda key: binascii.crc_hqx(key, 0),  # XMODEM, as in Redis Cluster
    "crc32": binascii.crc32,
    "decimal": lambda key: int(found[0]) if (found := re.match(rb"[0-9]{1,18}", key)) else 0,
    "xxh64": xxhash.xxh64_intdigest,
    "xxh3_64": xxhash.xxh3_64_intdigest,
}


def slot_of(key: str, total: int, hash_name: HashName, hash_tag: str = "") -> int:
    """Return the slot, or shard, of a key: the hash of the key's UTF-8 bytes, modulo the number of slots `total`.

    If the regular expression `hash_tag` is found in the key, only the text of its group is hashed.
    """
    if hash_tag and (found := re.search(hash_tag, key, re.DOTALL)):
        key = found[found.lastindex or 0]
    return HASHES[hash_name](key.encode()) % total


def in_slots(
    keys: Iterable[str], slots: Collection[int] | None, total: int, hash_name: HashName, hash_tag: str
) -> list[str]:
    """Return the keys that hash to one of `slots`, out of `total` slots, or all keys if `slots` is None."""
    wanted = frozenset(slots or ())
    return [key for key in keys if slots is None or slot_of(key, total, hash_name, hash_tag) in wanted]
