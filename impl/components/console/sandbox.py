"""Keeps stored objects from reading the console's credentials. Pure.

Objects are served from the console's origin. An HTML or SVG object that an operator opens would run there, with access
to the console's storage. So each response that a browser might run gets an origin of its own (CSP Level 3, "sandbox").
This depends on nothing in the request, so no cache can hand a browser a response that was meant for another client.
"""

import re
from typing import Final

from impl.api.http.exchange import Response
from impl.base.memoize import memoize

SANDBOX: Final = (
    "Content-Security-Policy",
    "sandbox allow-scripts allow-forms allow-popups allow-modals allow-downloads",
)
_PASSIVE: Final = re.compile(
    r"((application|binary)/octet-stream|application/(json|pdf)|text/plain|(image|audio|video)/[a-z0-9-]+)"
    r"(; ?charset=[\w-]+)?"
)
"""The content types that browsers neither execute nor sniff as an executable type.

These types are not sandboxed, because the browsers' PDF and video viewers fail in a sandbox.
"""


def sandboxed(response: Response) -> Response:
    """Return the response with a Content-Security-Policy header that makes browsers run it in a sandbox.

    The response is returned unchanged if browsers never execute its content type, or if its status is 304.
    """
    for name, value in response.headers:
        if name == "Content-Type" and _is_passive(value):
            return response
    if response.status == 304:  # the cached response keeps its own policy
        return response
    return Response(response.status, (*response.headers, SANDBOX), response.body, response.length)


@memoize()
def _is_passive(content_type: str) -> bool:
    return _PASSIVE.fullmatch(content_type) is not None
