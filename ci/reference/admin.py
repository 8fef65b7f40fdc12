"""The generator of docs/reference/admin-api.md, which lists the admin API's operations from their declarations."""

from typing import Final

from impl.api.admin.openapi import summary
from impl.server.components import ADMIN_ENDPOINTS

_BEGIN: Final = """\
# Admin API

<!-- written by `make reference` -->

This page lists the operations with which a program can administer a cluster. For work by hand, use the
[`amberio` command](../operate/admin.md), which calls the same operations.

Every node serves this JSON API under `/_admin/v1`. If a path names a `{node}`, any node forwards the request there.
Sign requests as for S3, or send a bearer token. The caller's policy must allow the action in the second column.
[Errors](errors.md#native-api) are the same as in the native API. `amberio cluster openapi` prints the inputs and
results of all operations.

| Operation | Policy action | What it does |
|---|---|---|
"""


def document() -> str:
    """Return the Markdown page that lists each operation of the admin API, with its policy actions and summary."""
    return _BEGIN + "".join(
        f"| `{each.method} {each.path}` | {', '.join(each.needs) or 'any key'} | {summary(each)} |\n"
        for each in ADMIN_ENDPOINTS
    )
