"""Formats errors as responses of the Iceberg REST catalog. Unlike the API, this module needs no optional package."""

import msgspec

from impl.access.denials import Denied
from impl.api.http.exchange import Response, json_response
from impl.base.errors import AmberioError, OutcomeUnknown
from impl.components.lakehouse.catalog.errors import CatalogError, Forbidden


class _Error(msgspec.Struct, frozen=True):
    message: str
    type: str
    code: int


def error_response(error: AmberioError) -> Response:
    """Convert an error to an HTTP response in the JSON format of the Iceberg REST specification.

    OutcomeUnknown gets the status 500, which tells the client to check whether its commit was applied.
    """
    if isinstance(error, OutcomeUnknown):
        return json_response(500, {"error": _Error(str(error), "CommitStateUnknownException", 500)})
    by_status = {400: CatalogError.type, 403: Forbidden.type, 503: "ServiceUnavailableException"}
    type = error.type if isinstance(error, CatalogError) else by_status.get(error.status, error.code)
    headers = error.headers if isinstance(error, Denied) else ()
    if error.retry_after_s is not None:
        headers += (("Retry-After", str(error.retry_after_s)),)
    return json_response(error.status, {"error": _Error(str(error), type, error.status)}, headers)
