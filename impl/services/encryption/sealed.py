"""Finds the stored secrets that master keys have sealed: the data keys of versions and uploads, and credentials."""

from collections.abc import AsyncIterator
from typing import Final

from impl.keys.master import key_ids_in
from impl.model import CONTROL_START, ENVELOPE, UPLOADS_START, Attributes
from impl.node.interface import ObjectNode
from impl.services.stores import walk_stores

PREFIXES: Final = (CONTROL_START, UPLOADS_START, "")
"""Where they can be. Uploads come before the objects that they become."""


def sealed_in(path: str, attributes: Attributes) -> Attributes:
    """The attributes that are an envelope or a sealed secret. A client's metadata never is, whatever it looks like."""
    is_control = path.startswith(CONTROL_START)
    return tuple(pair for pair in attributes if pair[0] == ENVELOPE or (is_control and key_ids_in(*pair)))


async def walk_sealed(node: ObjectNode) -> AsyncIterator[tuple[str, str, str]]:
    """The path, name and value of each such attribute, of all versions in all stores. Raises what a list does."""
    for prefix in PREFIXES:
        async for _, path, head in walk_stores(node, prefix):
            for version in head.versions:
                for name, value in sealed_in(path, version.attributes):
                    yield path, name, value
