"""The hierarchy of errors. Errors are part of the interface: their code, HTTP status and text are decided here.

A message states what was wrong, the value seen, and what to do. The APIs (`impl/api`) derive their own forms from the
class attributes; nothing else maps status codes.
"""

from typing import ClassVar, Literal, NamedTuple


class AmberioError(Exception):
    """Base of all errors that a client or an operator may see.

    `code` is the stable name that clients match on, `status` the HTTP status. `outcome` is set only for writes
    ("failed": certainly nothing was written, "unknown": it may have been), `retry_after_s` only where waiting helps.

    A class with a `code` of its own is a row of `docs/reference/errors.md`: its docstring's first paragraph is the
    cause, and `remedy` is what to do about it.
    """

    code: ClassVar[str] = "InternalError"
    status: ClassVar[int] = 500
    outcome: ClassVar[str | None] = None
    retry_after_s: ClassVar[int | None] = None
    remedy: ClassVar[str] = ""


class InvalidArgument(AmberioError):
    """An argument, a header or the body of the request is not valid."""

    code, status = "InvalidArgument", 400
    remedy = "Correct what the message names."


class InvalidPath(AmberioError):
    """No object can have this path."""

    code, status = "InvalidPath", 400
    remedy = "Name the bucket and the key, percent-encoded in UTF-8."


class KeyTooLong(AmberioError):
    """The path is to be shipped, but its key would be too long for any origin; nothing was written."""

    code, status = "KeyTooLong", 400
    remedy = "Use a shorter key."


class BodyCutShort(AmberioError):
    """The client sent fewer bytes than it announced; nothing was written."""

    code, status = "IncompleteBody", 400
    remedy = "Send the request again, with all bytes."


class DigestMismatch(AmberioError):
    """The bytes do not match their digest; they were not stored, or not served."""

    code, status = "BadDigest", 400
    remedy = "Send the request again; if it fails again, check how the client hashes bodies."


class MalformedRequest(AmberioError):
    """The request is not HTTP/1.x."""

    code, status = "MalformedRequest", 400
    remedy = "Check the client, and any proxy in front of the node."


class Unauthorised(AmberioError):
    """The request lacks a valid proof that its sender has the cluster's secret."""

    code, status = "AccessDenied", 403
    remedy = "Answer the challenge ([nodes](../operate/nodes.md)), with the right `auth.cluster_secret`."


class Locked(AmberioError):
    """The version is under a retention or a legal hold; nothing was changed."""

    code, status = "ObjectLocked", 403
    remedy = "Wait until the retention ends, or have the legal hold lifted ([object lock](../use/object-lock.md))."


class NeverWritten(AmberioError):
    """Nothing was ever written under this path."""

    code, status = "NotFound", 404
    remedy = "Check the path."


class NoSuchRoute(AmberioError):
    """Nothing is served under this URL."""

    code, status = "NoSuchRoute", 404
    remedy = "Check the URL."


class MethodNotAllowed(AmberioError):
    """The URL is served, but not for this method.

    `allowed` are the methods that it is served for.
    """

    code, status = "MethodNotAllowed", 405
    remedy = "Use a method that the header `Allow` names."

    def __init__(self, text: str, allowed: tuple[str, ...]) -> None:
        super().__init__(text)
        self.allowed = allowed


class RequestTimeout(AmberioError):
    """The client took too long to send its request; nothing was written."""

    code, status = "RequestTimeout", 408
    remedy = "Send faster, or raise `limits.header_s` or `limits.body_stall_s`."


class Conflict(AmberioError):
    """The expected generation is not the current one."""

    code, status = "GenerationConflict", 409
    remedy = "Read the object again, then decide whether to retry."


class WriteIdReused(AmberioError):
    """The write id belongs to another write of this path; nothing was written."""

    code, status, outcome = "WriteIdReused", 409, "failed"
    remedy = "Use a new write id for each write."


class Deleted(AmberioError):
    """The object was deleted."""

    code, status = "Deleted", 410
    remedy = "None is needed; earlier versions can be read by `?version=`."


class PreconditionFailed(AmberioError):
    """A condition of the request does not hold."""

    code, status = "PreconditionFailed", 412
    remedy = "Read the object again, then decide whether to retry."


class TooLarge(AmberioError):
    """The body is larger than allowed."""

    code, status = "TooLarge", 413
    remedy = "Send less, or raise `limits.object_bytes_max`."


class DocumentTooLarge(TooLarge):
    """The request, what it reads, or its response needs more memory than one request may have."""

    code, status = "DocumentTooLarge", 413
    remedy = "Send or ask for less, or raise `limits.documents_bytes_max` ([limits](overload.md))."


class JobLimitExceeded(InvalidArgument):
    """A query, or work on a table, needs more memory or time than a worker process has."""

    code, status = "JobLimitExceeded", 400
    remedy = "Ask for less, or raise `limits.worker_bytes_max` or `limits.worker_s` ([limits](overload.md))."


class QuotaExceeded(AmberioError):
    """The write would exceed the bucket's quota; nothing was written."""

    code, status, outcome = "QuotaExceeded", 403, "failed"
    remedy = (
        "Delete objects, old versions or unfinished uploads, or have the [quota](../operate/admin.md#quotas) raised."
    )


class RangeNotSatisfiable(AmberioError):
    """The object does not have these bytes."""

    code, status = "InvalidRange", 416
    remedy = "Request a range within the object."


class HeaderTooLarge(AmberioError):
    """The headers are larger than allowed."""

    code, status = "HeaderTooLarge", 431
    remedy = "Send fewer or shorter ones, or raise `limits.header_bytes_max`."


class InternalError(AmberioError):
    """An unexpected error. Its text goes to the log, and not to the client."""

    code, status = "InternalError", 500
    remedy = "Check the node's log, and report the error."


def as_ours(error: Exception) -> "AmberioError":
    """Convert any exception into one that may be sent to a client."""
    return error if isinstance(error, AmberioError) else InternalError(f"unexpected {type(error).__name__}: {error}")


class NotYetBuilt(AmberioError):
    """The request asks for a feature that the server does not support."""

    code, status = "NotImplemented", 501
    remedy = "Leave out what the message names."


class Overloaded(AmberioError):
    """A bounded queue is full; nothing was done."""

    code, status, outcome, retry_after_s = "SlowDown", 503, "failed", 1
    remedy = "Wait as long as `Retry-After` says, then try again ([limits](overload.md))."


class RateLimited(Overloaded):
    """A key or an account has used up its rate limit; nothing was done."""


class NotReady(AmberioError):
    """The node is starting, draining or catching up; nothing was done."""

    code, status, outcome, retry_after_s = "NotReady", 503, "failed", 1
    remedy = "Try again, or use another node."


class RegisterLost(NotReady):
    """The row of this path is corrupt on this node's disk; nothing was done. It is recovered from other replicas.

    No ballot of a higher round than `promised_round` was ever promised there.
    """

    def __init__(self, path: str, promised_round: int) -> None:
        super().__init__(f"the row of {path!r} is corrupt on the disk here, and is recovered from other replicas")
        self.promised_round = promised_round


class NoQuorum(AmberioError):
    """Too few replicas answered, and none was asked to accept: certainly nothing was written."""

    code, status, outcome, retry_after_s = "NoQuorum", 503, "failed", 1
    remedy = "Start the nodes that are down, then try again; `GET /_/api/v1/nodes` names them."


class VersionNotLoaded(Overloaded):
    """A change needs a version that has left its head, and was not read in time. Nothing was done."""

    outcome = "failed"


class ReplacedMeanwhile(AmberioError):
    """The object was overwritten or deleted while its body was read, and its bytes are gone.

    A retry returns the newer one.
    """

    code, status, retry_after_s = "ReplacedMeanwhile", 503, 1
    remedy = "Try again."


class NothingWritten(AmberioError):
    """An unexpected error occurred before anything was written; the disk is healthy."""

    outcome = "failed"


class OutcomeUnknown(AmberioError):
    """Replicas were asked to accept, but no quorum confirmed in time: the write may take effect, now or later."""

    code, status, outcome = "OutcomeUnknown", 503, "unknown"
    retry_after_s: ClassVar[int | None] = 1
    remedy = "Retry with the same write id, which returns the first outcome; or read the object."


class NotShipped(OutcomeUnknown):
    """The write is on the disks, and can be read; but it was to be in the origin too, which refuses this object.

    Clients do not retry this status by themselves: the origin takes other objects, so waiting does not help.
    """

    code, status, retry_after_s = "NotShipped", 424, None
    remedy = "Use another key, or have an operator see why the origin refuses it ([origin](../operate/origins.md))."


class OriginConflict(OutcomeUnknown):
    """Someone else has replaced the object at the origin of an exclusive bucket. Their object is kept.

    A write that raises this is on the disks, and can be read. A read raises it if only the origin had the body.
    """

    code, status, retry_after_s = "OriginConflict", 409, None
    remedy = "Have an operator choose one of the two objects ([conflicts](../operate/origins.md#conflicts))."


class DiskFull(AmberioError):
    """The disks of too many replicas are full; nothing was written."""

    code, status, outcome = "DiskFull", 507, "failed"
    remedy = "Free some space, or delete objects; writes then work again without a restart."


class DiskFailed(AmberioError):
    """The disk that keeps this slot here has failed and is out of service; nothing was done. Try another replica."""

    code, status, outcome, retry_after_s = "DiskFailed", 503, "failed", 1
    remedy = "Use another node, and replace the disk ([disks](../operate/disks.md#replace-a-disk))."


class ChecksumMismatch(AmberioError):
    """No replica has an intact copy of a part; corrupt bytes are never served."""

    code, status = "DataCorrupted", 500
    remedy = "Restore the object from your own copy, or from a backup ([backup](../operate/backup.md))."


class KeyUnavailable(AmberioError):
    """The node lacks a master key that the cluster uses, or cannot reach the key service; nothing was written."""

    code, status, outcome, retry_after_s = "KeyUnavailable", 503, "failed", 1
    remedy = "Use another node, and check this one's keys ([encryption](../operate/encryption.md))."


class NoSuchMasterKey(AmberioError):
    """Neither the configuration nor Vault has a usable key of this name."""

    code, status = "NoSuchMasterKey", 400
    remedy = "Name another key, or have an operator add it ([encryption](../operate/encryption.md))."


class BadSeal(ChecksumMismatch):
    """Something encrypted fails its authentication: it was altered, or belongs elsewhere."""


class BadEnvelope(BadSeal):
    """An object from an origin is labelled as encrypted by Amberio, but has no valid envelope."""

    code, status = "BadEnvelope", 502
    remedy = "Write the object again. If it is not encrypted, remove its metadata `amberio-encrypted` at the origin."


class MembershipConflict(AmberioError):
    """The cluster cannot make this change as it is now; nothing was changed."""

    code, status = "MembershipConflict", 409
    remedy = "Do what the message says ([membership](../operate/membership.md))."


class DiskConflict(AmberioError):
    """A node's disks cannot be changed in this way as they are now; nothing was changed."""

    code, status = "DiskConflict", 409
    remedy = "Do what the message says ([disks](../operate/disks.md))."


class NotFinalized(AmberioError):
    """The request needs a later cluster version than the cluster has; nothing was changed."""

    code, status = "NotFinalized", 409
    remedy = "Upgrade all nodes, and run `amberio cluster finalize` ([upgrades](../operate/upgrades.md))."


class UpgradeIncomplete(AmberioError):
    """The cluster version cannot rise, as a node is down or runs an earlier release."""

    code, status = "UpgradeIncomplete", 409
    remedy = "Start the nodes that the message names with the new release ([upgrades](../operate/upgrades.md))."


class PeerError(AmberioError):
    """Another node was unreachable, or did not answer in time.

    Clients seldom see it: mostly, it becomes a quorum's outcome.
    """

    code, status = "PeerUnavailable", 503
    remedy = "Check that the node runs, and can be reached ([nodes](../operate/nodes.md))."


class TargetUnavailable(AmberioError):
    """A target of notifications or replication did not take a delivery, which is tried again. No client sees this."""


class Unrecoverable(AmberioError):
    """The state at an origin is missing, damaged, another site's, or sealed with another key. Nothing was changed."""

    code, status = "Unrecoverable", 409
    remedy = "Do what the message says ([recovery](../operate/recovery.md))."


class CheckpointDamaged(Unrecoverable):
    """An object of the checkpoint is missing or altered: a chunk of `section`, or for "" the manifest."""

    def __init__(self, message: str, section: str = "") -> None:
        super().__init__(message)
        self.section = section


class ForeignCheckpoint(Unrecoverable):
    """Another site's checkpoint is where this site's should be."""


Classification = Literal["answer", "refusal", "outage", "unknown"]
"""How a request to an origin has ended. `impl/origin/client/responses.py` explains the four classes."""


class OriginReply(NamedTuple):
    """An origin's error response: its HTTP status, its S3 code and message, and the headers that clients may see.

    If no valid response has arrived, `status` is 0 and `message` is the reason. Only operators may see that reason,
    since it can name addresses. `is_relayed` is true if the request was sent in place of a client of a shared bucket.
    The S3 API then gives that client the origin's own status and code.
    """

    status: int = 0
    code: str = ""
    message: str = ""
    headers: tuple[tuple[str, str], ...] = ()
    is_relayed: bool = False

    @property
    def etag(self) -> str:
        """The ETag among the headers, without quotes; "" if there is none."""
        return dict(self.headers).get("etag", "").strip('"')


class OriginError(AmberioError):
    """Base of the errors of requests to an origin, in every mode. `reply` is what the origin has said, if anything."""

    classification: ClassVar[Classification] = "refusal"
    reply = OriginReply()

    def __init__(self, text: str, reply: OriginReply | None = None) -> None:
        super().__init__(text)
        self.reply = reply or self.reply

    @property
    def detail(self) -> str:
        """The reason for operators. Unlike the error's text, it may name the origin's address."""
        return self.reply.message if self.reply.message and not self.reply.status else str(self)


class OriginUnavailable(OriginError):
    """The origin did not answer, or has failed."""

    classification: ClassVar[Classification] = "outage"
    code, status, retry_after_s = "OriginUnavailable", 503, 1
    remedy = "Try again. `amberio origin status` says what is wrong ([outages](../operate/cache.md#outages))."


class OriginOutcomeUnknown(OriginUnavailable):
    """A write was sent to the origin, and got no definite response. The write may take effect, now or later."""

    classification, outcome = "unknown", "unknown"


class OtherBytesStored(OriginOutcomeUnknown):
    """The origin has confirmed a write with the ETag or the checksum of other bytes. `reply.etag` names them."""


class LookupExpired(OriginUnavailable):
    """A path has no register, and what its origin has said about it is too old to rely on. Nothing was done."""

    outcome = "failed"


class NegativeResponse(OriginError):
    """Base of the errors by which an origin states that it has not executed a request."""


class NotAtOrigin(NegativeResponse):
    """The origin has no object under this key."""

    classification, code, status = "answer", "NotAtOrigin", 404
    remedy = "Look at what is there: `GET /_/api/v1/archive/index`."


class RangeNotAtOrigin(NegativeResponse, RangeNotSatisfiable):
    """The origin's object does not have these bytes."""

    classification = "answer"


class OriginChanged(NegativeResponse):
    """The object is not the expected one: it has another ETag, is gone, or already exists. Nothing was done."""

    classification, code, status = "answer", "OriginChanged", 412
    remedy = "Find out what else writes to the origin's bucket, then try again."


class OriginThrottled(NegativeResponse):
    """The origin limits our request rate; nothing was done."""

    code, status, retry_after_s = "OriginThrottled", 503, 1
    remedy = "Try again later."

    @property
    def after_s(self) -> float | None:
        """The seconds that the origin has asked us to wait, or None if it has named no number."""
        text = dict(self.reply.headers).get("retry-after", "")
        return float(text) if text.isdecimal() else None


class OriginCorrupted(NegativeResponse):
    """Bytes do not match their digest: an upload was not stored, or a download must not be served."""

    code, status = "OriginCorrupted", 502
    remedy = "Try again; if the error persists, rewrite the object."


class OriginRefused(NegativeResponse):
    """The origin refuses until an operator acts, for example because it has no space. Nothing was done."""

    code, status = "OriginRefused", 502
    remedy = "Check the origin's settings, and its keys' permissions."


class OriginUnusable(OriginRefused):
    """The origin rejects the cluster's key or clock, lacks the bucket, or refuses without an S3 error code."""

    code, status, retry_after_s = "OriginUnusable", 503, 1
    remedy = OriginUnavailable.remedy


class OriginDenied(OriginRefused):
    """The origin answers 403: the cluster's credentials do not allow this request. Nothing was done."""

    code, status = "OriginDenied", 403


class Fenced(OriginRefused):
    """The exclusive origin belongs to another cluster, or to the site that has replaced this one."""

    code, status = "Fenced", 409
    remedy = "Do what the message says ([recovery](../operate/recovery.md#the-fence))."


class ObjectRefused(OriginRefused):
    """The origin refuses this one object because of its key, size or metadata, but accepts others."""


class ObjectAltered(ObjectRefused):
    """The origin has stored other bytes than it was sent for this object, namely those of `reply.etag`."""


class OriginReadOnly(AmberioError):
    """The bucket's exclusive origin is read-only; nothing was written."""

    code, status = "OriginReadOnly", 403
    remedy = "Write to another bucket, or have the origin made writable ([exclusive mode](../operate/origins.md))."


class ForeignObject(AmberioError):
    """The request would rewrite an object that someone else wrote to the origin; nothing was changed."""

    code, status = "ForeignObject", 409
    remedy = "Replace the object with a PUT or a copy first ([foreign objects](../operate/origins.md#foreign-objects))."


class AttachmentConflict(AmberioError):
    """The bucket's origin, or the lack of one, does not allow this; nothing was changed."""

    code, status = "AttachmentConflict", 409
    remedy = "Do what the message says ([cache](../operate/cache.md))."


class ConfigError(AmberioError):
    """The configuration cannot be used; the text has a line for each error: key, value, and what would be valid."""

    code, status = "InvalidConfiguration", 500


class Damaged(ConfigError):
    """So much of a disk is corrupt that its node has lost everything on it."""


class RegistryUnavailable(AmberioError):
    """The registry of the cluster's configuration is down, or refuses; a node with a copy can start without it."""

    code, status = "RegistryUnavailable", 503
