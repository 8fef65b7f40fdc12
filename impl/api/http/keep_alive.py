"""The rules by which a client hears from the node while its request takes long. Pure; `router.py` applies them.

SDKs give up when they have sent a request and then hear nothing for a minute. There are two ways to prevent that:

- An operation that may work for minutes begins its response early, with the status 200, and sends spaces until it has
  its XML document. S3 does so for copies and completions, and SDKs look for an error in such a body.
- The response to an upload cannot begin early, because its result is in the status and the headers. So the node sends a
  `100 Continue` (RFC 9110 section 15.2), one byte at a time, and pads its first line with spaces for as long as needed.
  Each byte restarts the client's read timeout. Whole interim responses would not do, as Go's client fails at the sixth.
  The first nine bytes, `HTTP/1.1 `, begin every response, so after a short wait the client gets no interim one at all.
"""

import re
from typing import Final

SILENCE_S: Final = 10.0
"""The time for which a client hears nothing before a response begins early, or before each byte of `100 Continue`."""
UNASKED_SILENCE_S: Final = 30.0
"""The time before each byte of `100 Continue` for a client that has not sent `Expect: 100-continue`.

Node's `fetch` fails at an interim response that it has not asked for. At this pace, it gets none within its own timeout
of five minutes.
"""
BUFFERED_BYTES_MAX: Final = 8 * 1024 * 1024
"""The most of a body that sockets are assumed to hold. While more is missing, the client is still busy sending."""
XML_DECLARATION: Final = b'<?xml version="1.0" encoding="UTF-8"?>\n'
"""The first bytes of a response that begins early. XML allows no space before the declaration."""
CONTINUE: Final = b"HTTP/1.1 100 Continue\r\n\r\n"
COMMON_START: Final = b"HTTP/1.1 "
_DECLARATION: Final = re.compile(rb"\A<\?xml [^>]*\?>\s*")


def sign_of_life(sent_bytes: int) -> bytes:
    """Return the next byte of a slow `100 Continue`, of which `sent_bytes` have been sent."""
    return CONTINUE.rstrip()[sent_bytes : sent_bytes + 1] or b" "


def after_signs_of_life(sent_bytes: int, response: bytes) -> bytes:
    """Return the bytes that deliver a response after `sent_bytes` of a slow `100 Continue` have been sent."""
    if sent_bytes <= len(COMMON_START):
        return response[sent_bytes:]
    return CONTINUE[min(sent_bytes, len(CONTINUE.rstrip())) :] + response


def without_declaration(document: bytes) -> bytes:
    """Return the part of an XML document that can follow XML_DECLARATION and spaces."""
    return _DECLARATION.sub(b"", document)
