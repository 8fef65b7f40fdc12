"""The responses that the faults of `tracegen.faults.s3` give, for real clients and simulated ones alike.

The functions reach the store only through the `Execute` that they are given.
"""

import random
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import replace
from typing import Final
from urllib.parse import parse_qsl, urlencode

from checker.systems.bucket.log import Request
from checker.systems.bucket.wire import parse_request
from tracegen.backends import origin_responses
from tracegen.backends.origin_responses import s3_error
from tracegen.backends.s3.messages import Message, batch_delete, delete_result, empty_page, reply_of
from tracegen.core.cluster import OriginRoute, Response
from tracegen.faults.s3 import ALL_FAULTS, ON_ROUTES, BucketFault

Execute = Callable[[Message], Awaitable[Response]]
EMPTY_PAGE_TOKEN: Final = "after-empty-page-"
LASTING_ATTEMPTS: Final = 5
"""The number of retries that a lasting fault on a route makes fail. A node makes fewer attempts before it gives up."""
_TOKEN: Final = "continuation-token"


def error_of(fault: BucketFault) -> Response:
    """Return the response of a fault whose effect is "error" or "conflict"."""
    return s3_error(fault.error.status, fault.error.code, "The request has failed.")


async def list_half(message: Message, execute: Execute) -> Response:
    """Execute a list, and return a page with half of the entries that it could have, unless that would be none."""
    request, whole = parse_request(*message), await execute(message)
    reply = reply_of(request, whole)
    if not (half := (len(reply.entries) + len(reply.prefixes)) // 2):
        return whole
    page = await execute(message._replace(query={**message.query, "max-keys": str(half)}))
    body = page.body.replace(b"<MaxKeys>%d<" % half, b"<MaxKeys>%d<" % request.limit)
    return Response(page.status, page.headers, body)


async def delete_half(message: Message, execute: Execute) -> Response:
    """Execute a DeleteObjects for the second half of its keys, and report errors for the first."""
    request = parse_request(*message)
    keys = tuple(dict.fromkeys(request.keys))
    failed = keys[: (len(keys) + 1) // 2]
    markers: dict[str, str] = {}
    if others := keys[len(failed) :]:
        response = await execute(batch_delete((key, "") for key in others))
        if not (reply := reply_of(request, response)).is_ok:
            return response
        failed, markers = failed + reply.failed, dict(reply.versions)
    return delete_result(keys, failed, markers)


def page_without_entries(message: Message, number: int) -> Response:
    """Return an empty page for a ListObjectsV2. Its token has `number`, and the position for `resumed`."""
    position = urlencode({name: message.query[name] for name in (_TOKEN, "start-after") if name in message.query})
    return empty_page(parse_request(*message), f"{EMPTY_PAGE_TOKEN}{number}-{position.encode().hex()}")


def resumed(message: Message) -> Message:
    """Return a request for the store, in which the token of an empty page is replaced by that page's position."""
    query = dict(message.query)
    if not (token := query.pop(_TOKEN, "")).startswith(EMPTY_PAGE_TOKEN):
        return message
    try:
        position = bytes.fromhex(token.rpartition("-")[2]).decode()
    except ValueError:  # The client has altered the token, and the store will refuse it.
        return message
    return message._replace(query=query | dict(parse_qsl(position)))


# -- faults that are drawn at random, on a node's route to its origin


def draw_fault(
    route: OriginRoute, rng: random.Random, message: Message, settings: Iterable[str] = ON_ROUTES
) -> BucketFault | None:
    """Decide at random which fault hits a request, if any, and count it.

    `settings` are the names of the shares in `route.faults` to consider.
    """
    active = [setting for setting in settings if getattr(route.faults, setting)]
    if message.method == "POST" and message.query.get("uploadId") in route.conflicted_uploads:
        return ALL_FAULTS["409"]
    if not active:
        return None
    request = parse_request(*message)
    if lasting := route.lasting.get((request.operation, request.key)):
        name = lasting.pop()
        if any(name in ON_ROUTES[setting] for setting in active):
            return replace(ALL_FAULTS[name], is_applied=False)
    for setting in active:
        possible = [ALL_FAULTS[name] for name in ON_ROUTES[setting] if _may_hit(ALL_FAULTS[name], request, message)]
        if possible and rng.random() < getattr(route.faults, setting):
            route.done[setting] += 1
            fault = rng.choice(possible) if possible[1:] else possible[0]
            if fault.lasts_for:
                route.lasting[request.operation, request.key] = [fault.name] * LASTING_ATTEMPTS
            if fault.effect == "conflict" and request.upload:
                route.conflicted_uploads.add(request.upload)
            return fault
    return None


def made_up(fault: BucketFault, rng: random.Random, message: Message) -> Response | None:
    """Return the response of a fault that answers without asking the store, or None for any other fault."""
    if fault.effect in ("error", "conflict") and not fault.is_applied:
        return error_of(fault)
    responses = _untrusted(fault, message)
    return rng.choice(responses) if responses[1:] else next(iter(responses), None)


async def response_under(fault: BucketFault | None, message: Message, execute: Execute) -> Response:
    """Execute a request, and return its response as a fault alters it. The caller handles effects on the connection."""
    message = resumed(message)
    match fault.effect if fault else None:
        case "short":
            return await list_half(message, execute)
        case "partial":
            return await delete_half(message, execute)
        case "abort":
            await execute(Message("DELETE", message.key, {"uploadId": message.query["uploadId"]}))
    response = await execute(message)
    if fault and fault.effect == "empty" and response.status == 200:
        return page_without_entries(message, 0)
    return error_of(fault) if fault and fault.effect == "error" else response


def _may_hit(fault: BucketFault, request: Request, message: Message) -> bool:
    match fault.effect:
        case "reset" | "timeout":  # A schedule omits them for applied reads only because that would find nothing new.
            return True
        case "empty":  # The first version of ListObjects continues after the page's last key, so it needs one.
            return fault.applies(request) and message.query.get("list-type") == "2"
        case "alter":
            return fault.applies(request) and bool(_untrusted(fault, message))
    return fault.applies(request)


def _untrusted(fault: BucketFault, message: Message) -> Sequence[Response]:
    match fault.effect:
        case "gateway":
            return origin_responses.GATEWAY_PAGES
        case "revoke":
            return origin_responses.DENIALS
        case "malform":
            malformed = origin_responses.MALFORMED_OBJECTS if message.key else origin_responses.MALFORMED_LISTS
            return (*malformed, *origin_responses.ENDLESS_DOCUMENTS)
        case "alter":
            return origin_responses.confirmations_of_other_bytes(message.headers, message.body)
    return ()
