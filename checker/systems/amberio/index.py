"""Recognises in traces the versions that have moved from a head to their own registers (Versions.tla)."""

import re
from typing import Final

from checker.systems.amberio.operations import ObjectOperation
from checker.systems.amberio.traced import TracedResponses

_REGISTER: Final = re.compile(r"/n/(.*)/@version/(\d{18})", re.DOTALL)
_ID_MAX: Final = 10**18 - 1


def register_of(path: str, version: int) -> str:
    """Return the internal path of the register that stores this version of an object."""
    return f"/n/{path}/@version/{_ID_MAX - version:018}"


def found_by(served: TracedResponses, operation: ObjectOperation) -> set[tuple[str, int]]:
    """Return (object path, version id) for each version register that was listed or read for this operation."""
    pages = served.pages.get((operation.node, operation.request), ())
    names = [item.path for _, page in pages for item in page.items]
    names += (event.path for _, event in served.requests.get(operation.request, ()))
    return {(found[1], _ID_MAX - int(found[2])) for found in filter(None, map(_REGISTER.fullmatch, names))}
