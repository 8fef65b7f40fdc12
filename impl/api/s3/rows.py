"""What a row of the table of S3 operations is (`operations.py`), and the handlers that rows choose from."""

import re
from collections.abc import Awaitable, Callable

import msgspec

from impl.api.http.exchange import Response
from impl.api.s3.access import Place
from impl.api.s3.bucket.buckets import BucketOperations
from impl.api.s3.bucket.configuration import Configuration
from impl.api.s3.bucket.lists import Lists
from impl.api.s3.bucket.permissions import Permissions
from impl.api.s3.bucket.properties import Properties
from impl.api.s3.bucket.rules import Rules
from impl.api.s3.call import Call
from impl.api.s3.input_policy import (
    InputPolicy,
    Inputs,
)
from impl.api.s3.object.amendments import Amendments
from impl.api.s3.object.deletes import Deletes
from impl.api.s3.object.locks import Locks
from impl.api.s3.object.multipart import Multipart, UploadMeter
from impl.api.s3.object.object_attributes import ObjectAttributes
from impl.api.s3.object.object_keys import ObjectKeys
from impl.api.s3.object.objects import Objects
from impl.api.s3.object.posts import Posts
from impl.api.s3.object.restores import Restores
from impl.api.s3.object.select import Queries
from impl.environment import Clock
from impl.node.interface import ObjectNode
from impl.services.buckets.service import Buckets
from impl.workers.pool import Workers

Handle = Callable[[Call], Awaitable[Response]]


class Handlers:
    """The handlers of all operations, on one node."""

    def __init__(
        self,
        node: ObjectNode,
        buckets: Buckets,
        clock: Clock,
        part_bytes_min: int,
        keys: ObjectKeys,
        *,
        meter: UploadMeter,
        workers: Workers,
    ) -> None:
        self.buckets = BucketOperations(buckets)
        self.configuration = Configuration(node, buckets, clock)
        self.properties = Properties(self.configuration)
        self.permissions = Permissions(self.configuration, buckets.directory)
        self.lists = Lists(node)
        self.objects = Objects(node, buckets, keys)
        self.attributes = ObjectAttributes(self.objects)
        self.deletes = Deletes(node, buckets)
        self.amendments = Amendments(buckets, self.objects)
        self.locks = Locks(self.objects, self.amendments)
        self.rules = Rules(self.configuration, buckets)
        self.restores = Restores(buckets, self.objects, self.amendments)
        self.multipart = Multipart(node, buckets, self.objects, clock, part_bytes_min, meter=meter)
        self.queries = Queries(node, self.objects, workers)
        self.posts = Posts(self.objects)


class Row(msgspec.Struct, frozen=True):
    """One operation. `name` is AWS's; `metric` is the same name in snake case, as the Python SDK writes it.

    `action` is the permission that it needs, as bucket policies name it, or OF_EACH or OF_ANY_KEY (`access.py`).
    `given` is a header, or a query argument with a leading `?`, that distinguishes operations at the same place.
    """

    name: str
    place: Place
    action: str
    serve: Callable[[Handlers], Handle]
    inputs: Inputs
    metric: str
    given: str = ""


def row(
    name: str,
    place: str,
    serve: Callable[[Handlers], Handle],
    honours: str = "",
    harmless: tuple[InputPolicy, ...] = (),
    refuses: tuple[InputPolicy, ...] = (),
    given: str = "",
    needs: str = "",
) -> Row:
    """A row from its texts. An operation needs the permission of its own name, unless it says what it `needs`."""
    method, level, sub_resource = f"{place} ".split(" ")[:3]
    inputs = Inputs.of(honours, harmless, refuses)
    metric = "s3_" + re.sub("(?<!^)(?=[A-Z])", "_", name).lower()
    return Row(name, (method, level, sub_resource), needs or f"s3:{name}", serve, inputs, metric, given)
