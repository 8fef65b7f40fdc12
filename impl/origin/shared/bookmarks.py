"""Seals the bookmark of a list for the client's continuation token, so that any node can continue the listing.

A bookmark decides what the index believes, so a client must not be able to invent one, or to use one for another list.
It also names the origin's prefix and the cluster's nodes, so it is encrypted too.
"""

import hmac
from contextlib import suppress
from typing import Final

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESSIV

from impl.origin.remote.client.cursors import Bookmark

_decode: Final = msgspec.msgpack.Decoder(Bookmark).decode


class BookmarkSeal:
    """The cipher for bookmarks, whose key is derived from the cluster's secret."""

    def __init__(self, cluster_secret: str) -> None:
        self._cipher = AESSIV(hmac.digest(cluster_secret.encode(), b"bookmarks of lists, format 1", "sha256"))

    def close(self, bookmark: Bookmark, *scope: str) -> bytes:
        """Return a bookmark in a form that opens only with the same `scope`."""
        return self._cipher.encrypt(msgspec.msgpack.encode(bookmark), [msgspec.msgpack.encode(scope)])

    def open(self, sealed: bytes, *scope: str) -> Bookmark | None:
        """Return a bookmark, or None if this cluster has not sealed it for this `scope` with its current secret."""
        with suppress(InvalidTag):
            return _decode(self._cipher.decrypt(sealed, [msgspec.msgpack.encode(scope)])) if sealed else None
        return None
