"""docs/reference/admin-api.md: the operations of the admin API, from their declarations."""

from typing import Final

from impl.api.admin.openapi import summary
from impl.server.components import ADMIN_ENDPOINTS

_BEGIN: Final = """\
# Admin API

<!-- written by `make reference` -->

Each node serves these under `/_admin/v1`, in JSON; `amberio cluster openapi` prints all their inputs and results.
Sign requests as for S3, or send a bearer token. [Errors](errors.md#native-api) are those of the native API. Any node
forwards an operation to the `{node}` that it names. See also [administration](../operate/admin.md).

| operation | policy action | what it does |
|---|---|---|
"""


def document() -> str:
    """The page."""
    return _BEGIN + "".join(
        f"| `{each.method} {each.path}` | {', '.join(each.needs) or 'any key'} | {summary(each)} |\n"
        for each in ADMIN_ENDPOINTS
    )
