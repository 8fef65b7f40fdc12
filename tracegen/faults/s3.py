"""The table of everything that may happen to an S3 request, whether an application sends it or a node to its origin.

`tracegen app` injects the rows of `FAULTS` by a schedule. On a node's route, the faults of origin.py draw rows at
random, as `ON_ROUTES` says. `tracegen.backends.s3` executes them for both.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, Literal

from checker.systems.bucket.log import Reply, Request

Effect = (
    Literal["hold", "pause", "kill", "error", "reset", "timeout", "late", "conflict", "abort"]
    | Literal["truncate", "short", "empty", "partial", "gateway", "revoke", "malform", "alter"]
)
FASTEST_LATE: Final = 0.3
"""The minimum delay of a late request on a route, as a fraction of the route's `late_s`."""


@dataclass(frozen=True)
class BucketFault:
    """One way to disturb a request.

    Attributes:
        action: The action of spec/s3/S3Faults.tla that allows the fault, or "" if S3 itself never does this.
        applies: A predicate that says whether the fault is possible at a request.
        rank: The fault's place in the search. Faults with a lower rank are tried earlier.
        words: The rest of a sentence whose subject is the request.
        is_applied: Whether the store executes the request before the window opens and the effect occurs.
        error: The response, if the effect is "error" or "conflict".
        lasts_for: The later requests that meet the effect too, and are not applied: those of the client with the same
            operation and key, all of the client's, or none. The injector says when such a fault ends.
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


def _read(request: Request) -> bool:
    return request.is_read


def _write(request: Request) -> bool:
    return not request.is_read


def _conditional(request: Request) -> bool:
    return bool(request.written_keys) and request.is_conditional and not request.unspecified


def _batch(request: Request) -> bool:
    return bool(request.keys) and not (request.unspecified or request.versions)


def _among(*operations: str) -> Callable[[Request], bool]:
    return lambda request: request.operation in operations


_put: Final = _among("PutObject")
_list: Final = _among("ListObjects")
_download: Final = _among("GetObject", "ListObjects")
_slow: Final = _among("CopyObject", "UploadPartCopy", "CompleteMultipartUpload")
_upload: Final = _among("UploadPart", "UploadPartCopy", "CompleteMultipartUpload")
_IN_200: Final = Reply(200, "InternalError")
_SLOW_DOWN: Final = Reply(503, "SlowDown")

# fmt: off
ALL_FAULTS: Final = {fault.name: fault for fault in (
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
    BucketFault("409", "conflict", "Conflict", _conditional, 1, "meets a rival's write, and is answered with 409",
                error=Reply(409, "ConditionalRequestConflict")),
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
    BucketFault("gateway-page", "gateway", "", _any, 0, "is answered by a gateway, with a page of its own"),
    BucketFault("revoked", "revoke", "", _any, 0, "is told that its key is not valid, or its bucket missing"),
    BucketFault("malformed", "malform", "", _read, 0, "gets a response that is incomplete, impossible or endless"),
    BucketFault("altered", "alter", "", _put, 0, "is not applied, and is confirmed with the ETag of other bytes"),
)}
# fmt: on
FAULTS: Final = {name: fault for name, fault in ALL_FAULTS.items() if fault.action}
"""The faults that the specification of S3 allows, and that an application must therefore survive."""

OF_CONNECTIONS: Final = {
    "throttle": ("503",),
    "cut": ("reset", "applied-reset", "truncated"),
    "lose": ("applied-reset", "applied-timeout"),
    "late": ("late",),
}
OF_RESPONSES: Final = {
    "gateway": ("gateway-page",),
    "deny": ("revoked",),
    "malform": ("malformed",),
    "alter": ("altered",),
    "error": ("500", "applied-500", "lasting-500", "lasting-503", "applied-lasting-500"),
    "conflict": ("409",),
    "error_in_200": ("error-in-200", "applied-error-in-200"),
    "abort": ("aborted-upload",),
    "short_page": ("short-page", "empty-page"),
    "partial_delete": ("partial-delete",),
}
ON_ROUTES: Final = OF_CONNECTIONS | OF_RESPONSES
"""The rows from which one is drawn for a request, by the name of the share in `RouteFaults` that hits it."""
AS_NEMESES: Final = {
    "hold": "origin_slow",
    "lasting-reset": "origin_down",
    "denied": "origin_refuse",
    "expired": "origin_deny",
    "kill": "kill",
    "applied-kill": "kill",
    "pause": "pause",
}
"""The other rows, each with the nemesis that has its effect on a node for a period, and not on a single request."""
