"""The headers by which S3 clients read a logged bucket as of a sequence number (docs/use/log-tier.md)."""

from typing import Final

from impl.api.http.arguments import is_number
from impl.api.http.exchange import HeaderPairs, Request
from impl.api.s3.call import S3Call
from impl.base.s3_errors import AccessDenied, InvalidArgument, InvalidRequest, NoSuchBucket
from impl.origin.definition.interface import TieredNode
from impl.services.external_log import VIEWPOINT, Viewpoint
from impl.services.rules.bucket import creation_id_of, path_of

SEQ: Final = "x-amberio-seq"
AT: Final = "x-amberio-at-seq"
AT_LEAST: Final = "x-amberio-min-seq"
_READS_OF_THE_PAST: Final = {
    "GetObject": "s3:GetObjectVersion",
    "HeadObject": "s3:GetObjectVersion",
    "ListObjects": "s3:ListBucketVersions",
    "ListObjectsV2": "s3:ListBucketVersions",
    "ListObjectVersions": "s3:ListBucketVersions",
}
"""The operations that can read an earlier state of a bucket, each with the additional permission that this needs.

The permission is required because an earlier state has objects that were deleted since.
"""


class Viewing:
    """A context manager that tells the log tier how recent a state the current request must see.

    It sets VIEWPOINT from the header x-amberio-min-seq, and returns that `Viewpoint`. The constructor raises
    InvalidArgument if the header is not a number.
    """

    def __init__(self, request: Request) -> None:
        self._view = Viewpoint(request.method in ("GET", "HEAD"))
        if (at_least := request.headers.get(AT_LEAST.encode())) is not None:
            self._view.at_least = _number(AT_LEAST, at_least.decode("latin-1"))

    def __enter__(self) -> Viewpoint:
        self._before = VIEWPOINT.set(self._view)
        return self._view

    def __exit__(self, *_: object) -> None:
        VIEWPOINT.reset(self._before)
        view = self._view
        view.only_reads, view.at = False, None  # for tasks that the request has started, and that outlive it


async def go_back(call: S3Call, operation: str, node: TieredNode) -> None:
    """Make an authorised call read its bucket as of the sequence number in the header x-amberio-at-seq.

    Raises:
        InvalidRequest: The operation does not read or list objects, or the bucket is not in the log tier.
        InvalidArgument: The header is not a number.
        AccessDenied: The caller may not read or list old versions.
        NoSuchBucket: The bucket did not exist at that point, or has been recreated since.
    """
    view = VIEWPOINT.get()
    if view is None or operation not in _READS_OF_THE_PAST or not node.is_logged(f"{call.bucket}/"):
        raise InvalidRequest(f"{AT} is for reads and lists of objects, in the buckets of log.buckets")
    if call.authorizer is None:
        raise AccessDenied()
    call.authorizer.require(_READS_OF_THE_PAST[operation], call.target.key)
    view.at = _number(AT, call.headers[AT])
    then = await node.head(path_of(call.bucket))
    if then is None or then.deleted or creation_id_of(then) != call.found.creation_id:
        raise NoSuchBucket(BucketName=call.bucket)


def headers_of(view: Viewpoint) -> HeaderPairs:
    """Return the header x-amberio-seq with the log position that a response reflects, or () if it used no log."""
    return () if view.seen is None else ((SEQ, str(view.seen)),)


def _number(name: str, text: str) -> int:
    if not is_number(text):
        raise InvalidArgument(f"{name} is {text[:40]!r}; use a sequence number, as in the response header {SEQ}")
    return int(text)
