"""The client of the admin API. It takes methods and paths from the server's own table of endpoints."""

from collections.abc import Mapping
from functools import cache
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote, urlencode

import msgspec

from tracegen.amberio.cluster.client.sender import PAGES_MAX, Sender
from tracegen.amberio.model.steps import Reply
from tracegen.core.cluster import Response

if TYPE_CHECKING:
    from impl.api.admin.endpoints import Endpoint

PREFIX: Final = "/_admin/v1"
_JOBS: Final = ("WarmCache", "FlushOrigin")


@cache
def endpoints() -> Mapping[str, "Endpoint"]:
    """Return the operations of the admin API, by name."""
    from impl.server.components import ADMIN_ENDPOINTS  # late: most runs of real nodes need not import the server

    return {each.name: each for each in ADMIN_ENDPOINTS}


async def call(sender: Sender, name: str, parameters: dict[str, Any]) -> Reply:
    """Execute the named operation of the admin API, and merge all its pages, or all steps of a job, into one reply.

    Lists are concatenated, numbers added and mappings joined. `parameters` is updated with the position of each next
    page. An error response is returned as a reply with its `error` set.

    Raises:
        Unavailable: A request got no response, or the status 503 or 507.
    """
    position = "cursor" if name in _JOBS else "after"
    whole: dict[str, Any] = {}
    for _ in range(PAGES_MAX):
        reply = await _request(sender, name, dict(parameters))
        if not isinstance(page := reply.document, dict) or f"next_{position}" not in page:
            return reply
        parameters[position] = page.pop(f"next_{position}")
        whole = {field: _sum(whole[field], each) if field in whole else each for field, each in page.items()}
        if parameters[position] is None:
            return Reply(whole)
    return Reply(error=f"more than {PAGES_MAX} pages")


def _sum(one: Any, other: Any) -> Any:
    return one | other if isinstance(one, dict) else one + other


async def _request(sender: Sender, name: str, parameters: dict[str, Any]) -> Reply:
    endpoint = endpoints()[name]
    target = PREFIX + endpoint.path.format(**{each: quote(parameters.pop(each), "") for each in endpoint.parameters})
    if endpoint.method in ("PUT", "POST"):
        return json_reply(await sender.send(endpoint.method, target, {}, msgspec.json.encode(parameters)))
    return json_reply(await sender.send(endpoint.method, f"{target}?{urlencode(parameters, quote_via=quote)}", {}))


def json_reply(response: Response) -> Reply:
    """Convert an HTTP response of the native or admin API into a `Reply`.

    A success has the decoded JSON as its document, or the raw body if that is not JSON. A status of 300 or more becomes
    the error "STATUS CODE", with the server's message.
    """
    is_json = response.body and b"json" in response.headers.get(b"content-type", b"")
    document: Any = msgspec.json.decode(response.body) if is_json else response.body
    if response.status < 300:
        return Reply(document)
    error = document["error"] if is_json else {"code": "", "message": ""}
    return Reply(error=f"{response.status} {error['code']}".strip(), message=error["message"])
