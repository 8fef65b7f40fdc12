"""Reads and parses the XML document of a request."""

from collections.abc import Callable
from typing import TypeVar

import msgspec

from impl.api.s3.call import Call
from impl.api.s3.input_policy import InputPolicy
from impl.api.s3.wire import xml_structs
from impl.request_scope import parsed

T = TypeVar("T")
Document = TypeVar("Document", bound=msgspec.Struct)


async def read(call: Call, parse: Callable[[bytes], T]) -> T:
    """The parsed body of the request. Raises MissingRequestBody, and the errors of `parse`."""
    return await parsed(await call.document(), parse)


async def read_as(call: Call, kind: type[Document], *refuses: InputPolicy) -> Document:
    """The body of the request as a struct. Raises MissingRequestBody, and the errors of `xml_structs.read`."""
    refused = {name.removesuffix("/*"): input_policy.why for input_policy in refuses for name in input_policy.names}
    return await read(call, lambda body: xml_structs.read(body, kind, refused))
