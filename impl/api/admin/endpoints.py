"""How an operation of the admin API is declared. Its route, its permission and its OpenAPI entry follow from that.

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
from impl.base.request_scope import reserve_decoded

PREFIX: Final = "/_admin/v1"
BODY_BYTES_MAX: Final = 32 * 1024 * 1024
"""For root keys, which restore backups; other keys may send a 32nd of it."""
NO_STORE: Final = ("Cache-Control", "no-store")
_PARAMETER: Final = re.compile(r"\{(\w+)\}")

Method = TypeVar("Method", bound=Callable[..., Awaitable[object]])


@dataclass(frozen=True)
class Endpoint:
    """An operation. `path` is below PREFIX, and `name` is its id in OpenAPI and in the audit log.

    `needs` are the policy actions that a key must be allowed. Those of S3 apply to the `{bucket}` in the path.
    """

    method: str
    path: str
    name: str
    needs: tuple[str, ...]
    function: Callable[..., Awaitable[object]]

    @property
    def pattern(self) -> str:
        """The regular expression of its route."""
        return PREFIX + _PARAMETER.sub("[^/]+", self.path)

    @property
    def parameters(self) -> list[str]:
        """The names of the fields that come from the path."""
        return _PARAMETER.findall(self.path)

    @cached_property
    def types(self) -> Mapping[str, Any]:
        """The types of `params`, `request` and `return`, as far as the function has them."""
        return inspect.get_annotations(self.function, eval_str=True)

    def right(self, request: Request) -> Right:
        """The permission that a request needs."""
        is_on_bucket = any(action.startswith("s3:") for action in self.needs)
        return Right(self.needs, self._in_path(request)["bucket"] if is_on_bucket else "")

    async def handle(self, run: Callable[..., Awaitable[object]], request: Request) -> Response:
        """Answer with `run`, which stands for the bound function. Raises InvalidArgument if the input does not fit."""
        given: dict[str, object] = {"request": request} if "request" in self.types else {}
        if "params" in self.types:
            given["params"] = await self._params(request)
            request.details = _without_texts(given["params"])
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
            in_body = msgspec.json.decode(body or b"{}", type=dict[str, Any])
            fields = in_query | in_body | self._in_path(request)  # the path last: the permission was checked for it
            return msgspec.convert(fields, self.types["params"], strict=False)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise InvalidArgument(f"{self.name}: {str(error)[:200]}; see {PREFIX}/openapi.json") from None

    def _in_path(self, request: Request) -> dict[str, str]:
        segments = zip(reversed(self.path.split("/")), reversed(request.path.split("/")), strict=False)
        return {name[1:-1]: unquote(value) for name, value in segments if name.startswith("{")}


def endpoint(method: str, path: str, name: str, needs: tuple[str, ...] | None = None) -> Callable[[Method], Method]:
    """Declare a method as an operation. It needs the action `admin:<name>` by default; with `needs=()`, any key."""

    def declare(function: Method) -> Method:
        actions = (f"admin:{name}",) if needs is None else needs
        vars(function)["endpoint"] = Endpoint(method, path, name, actions, function)
        return function

    return declare


def endpoints_of(section: type) -> Iterator[Endpoint]:
    """The operations that a class declares, in their order."""
    return (member.endpoint for member in vars(section).values() if hasattr(member, "endpoint"))


def _without_texts(params: Any) -> str:
    """The numbers and flags of an input, for the audit log. A text might be a secret."""
    fields = msgspec.structs.asdict(params).items()
    return " ".join(f"{name}={value}".lower() for name, value in fields if isinstance(value, int | float))
