"""The rules by which a client hears from the node while its request takes long. Pure; `router.py` applies them.

SDKs give up when they have sent a request and then hear nothing for a minute. There are two ways to prevent that:

- An operation that may work for minutes begins its response early, with the status 200, and sends spaces until it has
  its XML document. S3 does so for copies and completions, and SDKs look for an error in such a body.
- The response to an upload cannot begin early, because its result is in the headers. But a client has "sent" a body as
  soon as the last megabytes are in its own socket, from which a slow reader may need minutes to take them. A client
  that has asked for `100 Continue` gets that interim response again meanwhile (RFC 9110 section 15.2).
"""

import math
import re
from typing import Final

SILENCE_S: Final = 10.0
"""The time for which a client hears nothing before a response begins early, or an interim response is repeated."""
XML_DECLARATION: Final = b'<?xml version="1.0" encoding="UTF-8"?>\n'
"""The first bytes of a response that begins early. XML allows no space before the declaration."""
CONTINUE: Final = b"HTTP/1.1 100 Continue\r\n\r\n"
REPEATS_MAX: Final = 4
"""The number of times that `100 Continue` may be repeated. Go's HTTP client fails at the sixth interim response."""
REPEAT_BYTES: Final = 768 * 1024
"""The distance between the repeats, the last of which is due when the whole body has arrived."""
_DECLARATION: Final = re.compile(rb"\A<\?xml [^>]*\?>\s*")


def repeats_left(missing_bytes: int) -> int:
    """Return how many repeats of `100 Continue` must be kept for the part of a body that has not arrived yet."""
    return min(math.ceil(missing_bytes / REPEAT_BYTES), REPEATS_MAX)


def without_declaration(document: bytes) -> bytes:
    """Return the part of an XML document that can follow XML_DECLARATION and spaces."""
    return _DECLARATION.sub(b"", document)
