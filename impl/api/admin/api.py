"""The sections of the admin API, and their routes. `impl/api/guard.py` checks the permission of each request."""

import re
from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from impl.api.admin.encryption import EncryptionAdmin
from impl.api.admin.endpoints import Endpoint, endpoint, endpoints_of
from impl.api.admin.lifecycle import LifecycleAdmin
from impl.api.admin.openapi import document
from impl.api.guard import ADMIN
from impl.api.http.exchange import Operation
from impl.api.http.routes import Route


class DescriptionAdmin:
    """The API's description of itself."""

    @endpoint("GET", "/openapi.json", "GetOpenApi")
    async def openapi(self) -> dict[str, Any]:
        """The OpenAPI document of this API."""
        return document(ENDPOINTS)


SECTIONS: Final[tuple[type, ...]] = (
    DescriptionAdmin,
    EncryptionAdmin,
    LifecycleAdmin,
)
"""The classes that declare operations. `impl/server/administration.py` makes one object of each."""

ENDPOINTS: Final = tuple(each for section in SECTIONS for each in endpoints_of(section))


def admin_routes(sections: Sequence[object]) -> tuple[Route, ...]:
    """The routes of these objects, whose classes are among SECTIONS."""
    operations: dict[str, dict[str, Operation]] = {}
    for section in sections:
        assert type(section) in SECTIONS, f"{type(section).__name__} would be neither documented nor tested"
        for each in endpoints_of(type(section)):
            operation = Operation(_metric(each), partial(each.handle, section), each.right)
            operations.setdefault(each.pattern, {})[each.method] = operation
    return tuple(Route(pattern, by_method) for pattern, by_method in operations.items())


def _metric(each: Endpoint) -> str:
    return ADMIN + re.sub(r"(?<!^)(?=[A-Z])", "_", each.name).lower()
