"""The operator's API for bucket ownership, next to the native API: look up owners, and transfer buckets.

These operations require a root key, like every operation that names no permission. They also reveal buckets whose owner
has no keys left.
"""

from functools import partial
from typing import Final

import msgspec
import structlog

from impl.access.names import account_id
from impl.api.http import arguments
from impl.api.http.exchange import Operation, Request, Response, json_response, read_body
from impl.api.http.routes import Route
from impl.api.native.inputs import PAGING
from impl.base.errors import InvalidArgument
from impl.base.request_audit import announce_change
from impl.services.buckets.service import Buckets
from impl.services.rules import bucket as registers
from impl.services.rules.bucket import Bucket

PREFIX: Final = "/_/api/v1/buckets"
_BODY_BYTES_MAX: Final = 4096

log = structlog.get_logger(__name__)


class OwnedBucket(msgspec.Struct, frozen=True):
    """A bucket and its owner.

    `owner` is an account, or "" for none. `has_keys` is true if the account is in this node's keys file, or is an
    active tenant.
    """

    bucket: str
    owner: str
    has_keys: bool


class BucketsResponse(msgspec.Struct, frozen=True):
    items: list[OwnedBucket]
    next_cursor: str | None


class NewOwner(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    owner: str


class OwnershipApi:
    """The request handlers that show and change the owners of buckets. They require a root key."""

    def __init__(self, buckets: Buckets) -> None:
        self._buckets = buckets
        self._directory = buckets.directory

    def routes(self) -> tuple[Route, ...]:
        """Return the routes below `/_/api/v1/buckets`."""
        owner = {"GET": Operation("bucket_owner", self.get), "PUT": Operation("bucket_give", self.give)}
        return (
            Route(PREFIX, {"GET": Operation("bucket_owners", self.list, arguments=PAGING)}),
            Route(PREFIX + "/[^/]+/owner", owner),
        )

    async def list(self, request: Request) -> Response:
        """Respond with a page of all buckets and their owners, sorted by bucket name."""
        query = arguments.query_arguments(request.query)
        after = arguments.decode_cursor(query.get("cursor"))
        listing = await self._buckets.node.list(registers.START, arguments.list_limit(query.get("limit")), after, False)
        found = [registers.of_head(path.removeprefix(registers.START), head) for path, head in listing.items]
        cursor = None if listing.next_after is None else arguments.encode_cursor(listing.next_after)
        return json_response(200, BucketsResponse([await self._owned(bucket) for bucket in found], cursor))

    async def get(self, request: Request) -> Response:
        """Respond with the owner of the bucket that the URL names."""
        return json_response(200, await self._owned(await self._buckets.get(_name(request))))

    async def give(self, request: Request) -> Response:
        """Transfer a bucket and its contents to the account named in the JSON body. Its policy stays as it is.

        Raises:
            InvalidArgument: The account is neither a tenant nor in the keys file.
        """
        message = arguments.json_body(await read_body(request, _BODY_BYTES_MAX), NewOwner)
        if not await self._has_keys(message.owner):
            raise InvalidArgument(
                f"no key belongs to the account {message.owner[:128]!r}; name a tenant, or one in s3.credentials_file"
            )
        give = partial(msgspec.structs.replace, owner=message.owner)
        bucket = await self._buckets.get(_name(request))
        request.details = f"owner={message.owner}"
        await announce_change()
        await self._buckets.change(bucket, give, self._buckets.random.token())
        log.info("bucket given", bucket=bucket.name, before=bucket.owner, owner=message.owner)
        return json_response(200, await self._owned(give(bucket)))

    async def _owned(self, bucket: Bucket) -> OwnedBucket:
        account = self._buckets.account_of(bucket.owner)
        return OwnedBucket(bucket.name, account, await self._has_keys(account))

    async def _has_keys(self, name: str) -> bool:
        if self._directory.ring.keys.has_account(name):
            return True
        tenant = await self._directory.account(account_id(name))
        return tenant is not None and tenant.name == name


def _name(request: Request) -> str:
    return arguments.object_path(request.path.removeprefix(f"{PREFIX}/").removesuffix("/owner"))
