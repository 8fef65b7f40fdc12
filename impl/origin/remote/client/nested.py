"""A bounded search for the folders below an origin's prefix in which an Amberio site keeps its state."""

from collections.abc import AsyncIterator, Mapping
from typing import Final

from impl.base.concurrency import each
from impl.base.errors import OriginRefused
from impl.origin.definition.origin import RESERVED
from impl.origin.remote.client.client import OriginClient
from impl.origin.remote.client.listing import NAMES_MAX, request_names
from impl.origin.remote.client.requests import OriginRequest

FOLDERS_MAX: Final = 32
"""The maximum number of folders that one search lists. Each costs a request, and an origin may have millions."""


async def nested_prefixes(client: OriginClient) -> AsyncIterator[str]:
    """Yield the prefixes below that of the client's origin that have a reserved folder, the shallowest first.

    A folder that the origin refuses to list counts as empty. Raises OriginError if a list fails for another reason.
    """

    async def send(query: Mapping[str, str]) -> bytes:
        return (await client.call(OriginRequest("GET", None, query, operation="ListObjectsV2")))[1]

    async def subfolders(folder: str) -> list[str]:
        try:
            names = (await request_names(send, folder, NAMES_MAX, is_grouped=True)).names
        except OriginRefused:
            return []
        return sorted(name for name, listed in names.items() if listed is None and name != folder)

    top = client.origin.location.prefix
    level, left = [top], FOLDERS_MAX
    while level:
        left -= len(level)
        below = [name for names in await each(subfolders, level) for name in names]
        for name in below:
            if name.endswith(RESERVED) and name != top + RESERVED:  # A site's prefix need not end with a slash.
                yield name.removesuffix(RESERVED)
        level = [name for name in below if not name.endswith(RESERVED)][:left]
