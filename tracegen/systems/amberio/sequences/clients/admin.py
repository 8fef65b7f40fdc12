"""The client of the admin API. It takes methods and paths from the server's own table of endpoints."""

from typing import Any, Final
from urllib.parse import quote, urlencode

import msgspec

from impl.api.admin.endpoints import PREFIX
from impl.server.components import ADMIN_ENDPOINTS
from tracegen.core.cluster import Response
from tracegen.systems.amberio.model.steps import Reply
from tracegen.systems.amberio.sequences.clients.sender import PAGES_MAX, Sender

ENDPOINTS: Final = {each.name: each for each in ADMIN_ENDPOINTS}
_JOBS: Final = ("WarmCache", "FlushOrigin")


async def call(sender: Sender, name: str, parameters: dict[str, Any]) -> Reply:
    """See `Client`. A response with `next_after` is the sum of all its pages, and that of a job of all its steps."""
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
    endpoint = ENDPOINTS[name]
    target = PREFIX + endpoint.path.format(**{each: quote(parameters.pop(each), "") for each in endpoint.parameters})
    if endpoint.method in ("PUT", "POST"):
        return json_reply(await sender.send(endpoint.method, target, {}, msgspec.json.encode(parameters)))
    return json_reply(await sender.send(endpoint.method, f"{target}?{urlencode(parameters, quote_via=quote)}", {}))


def json_reply(response: Response) -> Reply:
    """A response with the errors of the native API. A body that is not JSON stays as it is."""
    is_json = response.body and b"json" in response.headers.get(b"content-type", b"")
    document: Any = msgspec.json.decode(response.body) if is_json else response.body
    if response.status < 300:
        return Reply(document)
    error = document["error"] if is_json else {"code": "", "message": ""}
    return Reply(error=f"{response.status} {error['code']}".strip(), message=error["message"])
