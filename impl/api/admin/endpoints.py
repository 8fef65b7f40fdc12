"""The `@endpoint` decorator, which declares an admin operation with its route, permission and OpenAPI entry.

    class BucketsAdmin:
        @endpoint("PUT", "/buckets/{bucket}/quota", "PutBucketQuota")
        async def put_quota(self, params: NewQuota) -> Quota: ...

`params` is one struct, filled from the URL's path, its query and the JSON body; leave it out if there is no input. A
parameter `request` receives the HTTP request. The result is sent as JSON, unless it is a `Response`. An operation with
`{node}` in its path runs on that node (`relay.py`).
"""

import inspect
import re
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final, TypeVar
from urllib.parse import unquote

import msgspec

from impl.api.http import arguments
from impl.api.http.exchange import Request, Response, Right, json_response, read_body
from impl.base.errors import InvalidArgument
from impl.base.request_audit import announce_change
from impl.base.request_scope import reserve_decoded
from impl.base.text_limits import check_nesting, check_texts

PREFIX: Final = "/_admin/v1"
BODY_BYTES_MAX: Final = 32 * 1024 * 1024
"""The maximum size of a request body from a root key, which may restore backups. Other keys get 1/32 of it."""
NO_STORE: Final = ("Cache-Control", "no-store")
_PARAMETER: Final = re.compile(r"\{(\w+)\}")

Method = TypeVar("Method", bound=Callable[..., Awaitable[object]])


@dataclass(frozen=True)
class Endpoint:
    """The declaration of one operation of the admin API.

    `path` is relative to PREFIX, and `name` identifies the operation in OpenAPI and in the audit log. `needs` lists the
    policy actions that the caller must be allowed. S3 actions among them apply to the `{bucket}` in the path.
    """

    method: str
    path: str
    name: str
    needs: tuple[str, ...]
    function: Callable[..., Awaitable[object]]

    @property
    def pattern(self) -> str:
        """The regular expression that matches the URL paths of this operation."""
        return PREFIX + _PARAMETER.sub("[^/]+", self.path)

    @property
    def parameters(self) -> list[str]:
        """The names of the `{variables}` in the operation's URL path."""
        return _PARAMETER.findall(self.path)

    @cached_property
    def types(self) -> Mapping[str, Any]:
        """The function's type annotations, under the keys "params", "request" and "return" if it has them."""
        return inspect.get_annotations(self.function, eval_str=True)

    def right(self, request: Request) -> Right:
        """Return the permission that a request for this operation needs."""
        is_on_bucket = any(action.startswith("s3:") for action in self.needs)
        return Right(self.needs, self._in_path(request)["bucket"] if is_on_bucket else "")

    async def handle(self, run: Callable[..., Awaitable[object]], request: Request) -> Response:
        """Parse a request's input, call `run` with it, and return the result as a response.

        `run` takes the same arguments as the bound method. Its result is sent as JSON, unless it is a `Response`.

        Raises:
            InvalidArgument: The input does not match the type of `params`, or a presigned request has a body.
            TooLarge: The body exceeds the caller's limit.
        """
        given: dict[str, object] = {"request": request} if "request" in self.types else {}
        if "params" in self.types:
            given["params"] = await self._params(request)
            request.details = _without_texts(given["params"])
        await announce_change()
        result = await run(**given)
        return result if isinstance(result, Response) else json_response(200, result, (NO_STORE,))

    async def _params(self, request: Request) -> object:
        body = await read_body(request, BODY_BYTES_MAX if request.identity.root else BODY_BYTES_MAX // 32)
        if not request.identity.root:
            await reserve_decoded(body)
        query = arguments.query_arguments(request.query)
        if body and "X-Amz-Signature" in query:
            raise InvalidArgument(f"{self.name}: a presigned URL does not sign the body; put all fields in its query")
        in_query = {name: value for name, value in query.items() if not name.lower().startswith("x-amz-")}
        try:
            check_nesting(body)
            in_body = msgspec.json.decode(body or b"{}", type=dict[str, Any])
            check_texts(in_body, self.types["params"])
            fields = in_query | in_body | self._in_path(request)  # the path last: the permission was checked for it
            return msgspec.convert(fields, self.types["params"], strict=False)
        except (msgspec.DecodeError, ValueError) as error:
            raise InvalidArgument(f"{self.name}: {str(error)[:200]}; see {PREFIX}/openapi.json") from None

    def _in_path(self, request: Request) -> dict[str, str]:
        segments = zip(reversed(self.path.split("/")), reversed(request.path.split("/")), strict=False)
        return {name[1:-1]: unquote(value, errors="strict") for name, value in segments if name.startswith("{")}


def endpoint(method: str, path: str, name: str, needs: tuple[str, ...] | None = None) -> Callable[[Method], Method]:
    """Return a decorator that declares a method as an operation of the admin API.

    Args:
        method: The HTTP method.
        path: The URL path below `/_admin/v1`, such as "/buckets/{bucket}/quota".
        name: The operation's id in OpenAPI, such as "PutBucketQuota".
        needs: The policy actions that the caller must be allowed. None means `admin:<name>`, and () admits any key.
    """

    def declare(function: Method) -> Method:
        actions = (f"admin:{name}",) if needs is None else needs
        vars(function)["endpoint"] = Endpoint(method, path, name, actions, function)
        return function

    return declare


def endpoints_of(section: type) -> Iterator[Endpoint]:
    """Return the operations that a class declares with `@endpoint`, in the order of their definitions."""
    return (member.endpoint for member in vars(section).values() if hasattr(member, "endpoint"))


def _without_texts(params: Any) -> str:
    """Format the numbers and flags in `params` for the audit log. Strings might be secrets, and are omitted."""
    fields = msgspec.structs.asdict(params).items()
    return " ".join(f"{name}={value}".lower() for name, value in fields if isinstance(value, int | float))
