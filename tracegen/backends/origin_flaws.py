"""The ways in which a store may deviate from S3 for a whole run. The simulator and the proxy both apply them.

A flaw rewrites a request before a correct store executes it. For example, a store that ignores a condition behaves
like a correct store that was never sent the condition. Deviations of lists cannot be made in this way, so only the
simulator has them; tests of real nodes use the real stores.
"""

import hashlib
import posixpath
import re
from base64 import b64encode
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final, Literal, NamedTuple

_SOURCE: Final = "x-amz-copy-source"

ListStyle = Literal["s3", "snapshot", "tree"]
"""How a store lists: as S3 does, from snapshots as MinIO does, or in the order of a tree as SeaweedFS does."""


Hiding = Literal["nothing", "children", "parents"]
"""Which of the keys `a` and `a/b` a store hides if it has both.

MinIO omits `a/b` from its lists. SeaweedFS omits `a`, and also the keys in folders named `.uploads` or `*.versions`.
"""


class StoreRequest(NamedTuple):
    """A request to a store. `target` is its path and query, and the names of `headers` are in lower case."""

    method: str
    target: str
    headers: Mapping[str, str]
    body: bytes


class Flaw(NamedTuple):
    """A deviation of a store from S3, modelled by rewriting requests before a correct store executes them.

    Attributes:
        rewrite: Returns the request that the store executes in place of the one that it received.
        only_if_missing: Whether the rewrite applies only where a correct store would respond with 404.
        endangers_shipments: Whether a late request could destroy a newer object. This makes the exclusive origin modes,
            in which the cluster is the store's only writer, unsafe.
        lists: How the store lists its keys.
        hides: Which keys its lists omit.
    """

    rewrite: Callable[[StoreRequest], StoreRequest]
    only_if_missing: bool = False
    endangers_shipments: bool = False
    lists: ListStyle = "s3"
    hides: Hiding = "nothing"

    def attempts(self, request: StoreRequest) -> list[StoreRequest]:
        """Return the requests that make a correct store respond to `request` as the flawed store would.

        The caller must send them in order, and stop at the first status other than 404.
        """
        rewritten = self.rewrite(request)
        return [request, rewritten] if self.only_if_missing and rewritten != request else [rewritten]


def _ignoring(header: str, *methods: str, only_if_missing: bool = False) -> Flaw:
    def rewrite(request: StoreRequest) -> StoreRequest:
        kept = {name: value for name, value in request.headers.items() if name != header}
        return request._replace(headers=kept) if request.method in methods else request

    return Flaw(rewrite, only_if_missing, endangers_shipments=True)


def _merge_target(method: str, request: StoreRequest) -> StoreRequest:
    path, mark, query = request.target.partition("?")
    return request._replace(target=posixpath.normpath(path) + mark + query) if request.method == method else request


def _merge_source(request: StoreRequest) -> StoreRequest:
    if _SOURCE not in request.headers:
        return request
    return request._replace(headers={**request.headers, _SOURCE: posixpath.normpath(request.headers[_SOURCE])})


def _edit_batch(pattern: bytes, edit: Callable[[bytes], bytes], request: StoreRequest) -> StoreRequest:
    """Edit each match of `pattern` in the document of a DeleteObjects request."""
    if request.method != "POST" or "?delete" not in request.target:
        return request
    body = re.sub(pattern, lambda match: edit(match[0]), request.body)
    digest = b64encode(hashlib.md5(body, usedforsecurity=False).digest()).decode()
    return request._replace(headers={**request.headers, "content-md5": digest}, body=body)


FLAWS: Final[Mapping[str, Flaw]] = {
    "none": Flaw(lambda request: request),
    "write_ignores_if_match": _ignoring("if-match", "PUT", "POST"),
    "write_ignores_if_none_match": _ignoring("if-none-match", "PUT", "POST"),
    "write_ignores_missing_key": _ignoring("if-match", "PUT", "POST", only_if_missing=True),
    "delete_ignores_if_match": _ignoring("if-match", "DELETE"),
    "batch_ignores_if_match": Flaw(partial(_edit_batch, rb"<ETag>[^<]*</ETag>", lambda _: b"")),
    "get_merges_slashes": Flaw(partial(_merge_target, "GET")),
    "put_merges_slashes": Flaw(partial(_merge_target, "PUT")),
    "delete_merges_slashes": Flaw(partial(_merge_target, "DELETE")),
    "copy_merges_slashes": Flaw(_merge_source),
    "batch_merges_slashes": Flaw(partial(_edit_batch, rb"(?<=<Key>)[^<]+", posixpath.normpath)),
    "lists_snapshots": Flaw(partial(_merge_target, "DELETE"), lists="snapshot"),
    "lists_a_tree": Flaw(partial(_merge_target, "DELETE"), lists="tree"),
    "hides_children": Flaw(partial(_merge_target, "DELETE"), lists="snapshot", hides="children"),
    "hides_parents": Flaw(partial(_merge_target, "DELETE"), lists="tree", hides="parents"),
}
"""All flaws by name. An operation that merges slashes also resolves the segments `.` and `..`."""
