"""Parses documents from clients: small ones on the event loop, large ones on a thread.

A CompleteMultipartUpload of 10,000 parts takes 0.1 to 0.2 s to parse, which would block all other requests. One thread
is enough: parsing holds the GIL, so more threads would only compete with the event loop.
"""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final, TypeVar

import msgspec

from impl.api.s3.call import Call
from impl.api.s3.wire import xml_structs
from impl.api.s3.wishes import Wishes

PARSED_AT_ONCE_BYTES: Final = 8 * 1024
"""The largest document that is parsed on the event loop, which takes up to two milliseconds."""

_THREAD: Final = ThreadPoolExecutor(1, "s3-xml")

T = TypeVar("T")
Document = TypeVar("Document", bound=msgspec.Struct)


async def read(call: Call, parse: Callable[[bytes], T]) -> T:
    """The parsed body of the request. Raises MissingRequestBody, and the errors of `parse`."""
    return await parsed(await call.document(), parse)


async def read_as(call: Call, kind: type[Document], *refuses: Wishes) -> Document:
    """The body of the request as a struct. Raises MissingRequestBody, and the errors of `xml_structs.read`."""
    refused = {name.removesuffix("/*"): wishes.why for wishes in refuses for name in wishes.names}
    return await read(call, lambda body: xml_structs.read(body, kind, refused))


async def parsed(document: bytes, parse: Callable[[bytes], T]) -> T:
    """The parsed document. Large ones are parsed off the event loop."""
    if len(document) <= PARSED_AT_ONCE_BYTES:
        return parse(document)
    return await asyncio.get_running_loop().run_in_executor(_THREAD, parse, document)
