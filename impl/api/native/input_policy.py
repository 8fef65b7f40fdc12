"""Checks the headers and arguments of a native write: each is honoured or refused, never accepted and ignored.

S3 writes follow the same rule (`impl/api/s3/input_policy.py`). An unknown header or argument might restrict the write
or change its meaning, so nothing is written.
"""

import base64
import binascii
from collections.abc import Collection
from typing import Final

from impl.api.http.exchange import Request
from impl.errors import InvalidArgument, NotYetBuilt

OWNER_EXPECTED: Final = b"x-amz-expected-bucket-owner"
_AMZ: Final = b"x-amz-"
_SIGNING: Final = ("algorithm", "credential", "date", "expires", "signedheaders", "signature", "security-token")
_KNOWN: Final = frozenset(
    (OWNER_EXPECTED, *(_AMZ + name for name in (b"content-sha256", b"date", b"security-token", b"user-agent")))
)
_UNSAFE: Final = (b"content-range", b"if-unmodified-since")
"""Standard HTTP headers that restrict a write, and that this API does not support."""
_ARGUMENTS: Final = frozenset(
    ("version", "versioned", OWNER_EXPECTED.decode(), *(f"x-amz-{name}" for name in (*_SIGNING, "content-sha256")))
)
_MD5_BYTES: Final = 16


def check(request: Request, arguments: Collection[str]) -> None:
    """Raises NotYetBuilt for a header that writes do not support, and InvalidArgument for such an argument."""
    for name in request.headers:
        if name in _UNSAFE or (name.startswith(_AMZ) and name not in _KNOWN):
            raise NotYetBuilt(
                f"the native API does not honour {name.decode('latin-1')[:80]} on a write, and nothing was done; leave "
                "it out, or use the S3 API"
            )
    for argument in arguments:
        if argument.lower() not in _ARGUMENTS:
            raise InvalidArgument(
                f"a write does not know the argument {argument[:80]!r}, and nothing was done; leave it out"
            )


def content_md5(request: Request) -> str | None:
    """The MD5 that the body must have, in hex, or None. Raises InvalidArgument if the header is malformed."""
    text = request.header(b"content-md5")
    if text is None:
        return None
    try:
        digest = base64.b64decode(text.strip(), validate=True)
    except (binascii.Error, ValueError):
        digest = b""
    if len(digest) != _MD5_BYTES:
        raise InvalidArgument(f"Content-MD5 is {text[:80]!r}; give the {_MD5_BYTES} bytes of the MD5 in base 64")
    return digest.hex()
