"""The table of everything that the bucket may do to an application's request. injection.py executes its rows."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, Literal

from checker.bucket.log import Reply, Request

Effect = (
    Literal["hold", "pause", "kill", "error", "reset", "timeout", "late", "conflict", "abort"]
    | Literal["truncate", "short", "empty", "partial"]
)


@dataclass(frozen=True)
class BucketFault:
    """One way to disturb a request.

    Attributes:
        action: The action of spec/s3/S3Faults.tla that allows the fault.
        applies: A predicate that says whether the fault is possible at a request.
        rank: The fault's place in the search. Faults with a lower rank are tried earlier.
        words: The rest of a sentence whose subject is the request.
        is_applied: Whether the store executes the request before the window opens and the effect occurs.
        error: The response, if the effect is "error".
        lasts_for: The later requests that meet the effect too, and are not applied: those of the client with the same
            operation and key, all of the client's, or none. injection.py says when such a fault ends.
    """

    name: str
    effect: Effect
    action: str
    applies: Callable[[Request], bool]
    rank: int
    words: str
    is_applied: bool = False
    error: Reply = Reply(500, "InternalError")  # noqa: RUF009 # it is frozen
    lasts_for: Literal["request", "client", ""] = ""

    @property
    def needs_rival(self) -> bool:
        """Whether the fault changes nothing unless a rival acts in its window."""
        return self.effect in ("hold", "pause", "conflict")

    @property
    def ends_subject(self) -> bool:
        """Whether the fault's window opens only when the subject has ended, so that the two never run at once."""
        return self.effect in ("kill", "late")

    def can_alter(self, reply: Reply) -> bool:
        """Return whether the store's reply has enough content for this fault, such as two entries for a short page."""
        if self.effect in ("short", "empty"):
            return len(reply.entries) + len(reply.prefixes) > (self.effect == "short")
        return reply.is_ok or self.effect != "truncate"


def _any(request: Request) -> bool:
    return True


def _write(request: Request) -> bool:
    return not request.is_read


def _conditional(request: Request) -> bool:
    return bool(request.written_keys) and request.is_conditional and not request.unspecified


def _batch(request: Request) -> bool:
    return bool(request.keys) and not (request.unspecified or request.versions)


def _among(*operations: str) -> Callable[[Request], bool]:
    return lambda request: request.operation in operations


_list: Final = _among("ListObjects")
_download: Final = _among("GetObject", "ListObjects")
_slow: Final = _among("CopyObject", "UploadPartCopy", "CompleteMultipartUpload")
_upload: Final = _among("UploadPart", "UploadPartCopy", "CompleteMultipartUpload")
_IN_200: Final = Reply(200, "InternalError")
_SLOW_DOWN: Final = Reply(503, "SlowDown")

# fmt: off
FAULTS: Final = {fault.name: fault for fault in (
    BucketFault("applied-500", "error", "ServerError", _write, 0, "is applied, but answered with 500", True),
    BucketFault("applied-reset", "reset", "Disconnect", _write, 2, "is applied, but its connection is reset", True),
    BucketFault("applied-timeout", "timeout", "Disconnect", _write, 7, "is applied, but never answered", True),
    BucketFault("hold", "hold", "Wait", _any, 0, "is delayed on its way to the bucket"),
    BucketFault("reset", "reset", "Disconnect", _any, 1, "is not applied, and its connection is reset"),
    BucketFault("500", "error", "ServerError", _any, 3, "is not applied, and is answered with 500"),
    BucketFault("503", "error", "SlowDown", _any, 3, "is not applied, and is answered with 503", error=_SLOW_DOWN),
    BucketFault("lasting-500", "error", "ServerError", _any, 2,
                "is not applied, and is answered with 500, as are its retries", lasts_for="request"),
    BucketFault("lasting-503", "error", "SlowDown", _any, 4,
                "is not applied, and is answered with 503, as are its retries", error=_SLOW_DOWN, lasts_for="request"),
    BucketFault("lasting-reset", "reset", "Disconnect", _any, 3,
                "is not applied, and its connection is reset, as are those of its retries", lasts_for="request"),
    BucketFault("applied-lasting-500", "error", "ServerError", _write, 0,
                "is applied, but answered with 500, as are its retries", True, lasts_for="request"),
    BucketFault("denied", "error", "Deny", _any, 1, "is not applied, and is answered with 403 AccessDenied",
                error=Reply(403, "AccessDenied"), lasts_for="request"),
    BucketFault("expired", "error", "Deny", _any, 2,
                "is not applied, and is answered with 400 ExpiredToken, as are the call's later requests",
                error=Reply(400, "ExpiredToken"), lasts_for="client"),
    BucketFault("aborted-upload", "abort", "ExpireUpload", _upload, 0,
                "finds that a lifecycle rule has aborted its upload"),
    BucketFault("late", "late", "LandLate", _write, 2, "loses its connection, but stays on its way to the bucket"),
    BucketFault("409", "conflict", "Conflict", _conditional, 1, "meets a rival's write, and is answered with 409"),
    BucketFault("error-in-200", "error", "ErrorIn200", _slow, 0,
                "is not applied, and is answered with an error inside a 200 response", error=_IN_200),
    BucketFault("applied-error-in-200", "error", "ErrorIn200", _slow, 2,
                "is applied, but answered with an error inside a 200 response", True, _IN_200),
    BucketFault("truncated", "truncate", "TruncatedBody", _download, 0, "gets only half of its response's body", True),
    BucketFault("short-page", "short", "ShortPage", _list, 0, "gets a short page, which says that more follows"),
    BucketFault("empty-page", "empty", "ShortPage", _list, 0, "gets an empty page, which says that more follows", True),
    BucketFault("partial-delete", "partial", "PartialDelete", _batch, 0, "fails for the first half of its keys"),
    BucketFault("kill", "kill", "Disconnect", _any, 2, "is not applied, and its client is killed"),
    BucketFault("applied-kill", "kill", "Disconnect", _write, 1, "is applied, and its client is killed", True),
    BucketFault("pause", "pause", "Wait", _any, 4, "is applied, and its client is paused for a while", True),
)}
# fmt: on
