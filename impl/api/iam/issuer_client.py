"""Fetches the documents that an OpenID Connect issuer publishes. The simulator replaces it."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from impl.access.iam.errors import IDPCommunicationError

FETCH_S_MAX: Final = 5.0
DOCUMENT_BYTES_MAX: Final = 256 * 1024

IssuerClient = Callable[[str], Awaitable[bytes]]
"""A function that returns the document at an OpenID issuer's URL, or raises `IDPCommunicationError`."""


async def fetch_from_issuer(url: str) -> bytes:
    """Download at most `DOCUMENT_BYTES_MAX` of a document from an OpenID issuer. This is the real `IssuerClient`.

    Raises:
        IDPCommunicationError: The request failed or timed out, or its status is not 200.
    """
    return await asyncio.to_thread(_fetch, url)


def _fetch(url: str) -> bytes:
    import urllib3

    try:
        with urllib3.request("GET", url, timeout=FETCH_S_MAX, retries=False, preload_content=False) as response:
            if response.status != 200:
                raise IDPCommunicationError(f"{url} returned status {response.status}.")
            return response.read(DOCUMENT_BYTES_MAX)
    except urllib3.exceptions.HTTPError as error:
        raise IDPCommunicationError(f"{url} could not be fetched: {error}") from None
