"""The hierarchy of errors. Errors are part of the interface: their code, HTTP status and text are decided here.

A message states what was wrong, the value seen, and what to do. The APIs (`impl/api`) derive their own forms from the
class attributes; nothing else maps status codes.
"""

from typing import ClassVar, Literal, NamedTuple, Self


class AmberioError(Exception):
    """The base class of all errors that a client or an operator may see.

    A subclass with its own `code` becomes a row of `docs/reference/errors.md`. The first paragraph of its docstring is
    shown there as the cause.

    Attributes:
        code: The stable name on which clients match.
        status: The HTTP status.
        outcome: For a write, "failed" if certainly nothing was written, or "unknown" if the write may take effect.
            Otherwise None.
        retry_after_s: The value of the Retry-After header, or None if waiting does not help.
        remedy: The advice that the manual gives for this error.
    """

    code: ClassVar[str] = "InternalError"
    status: ClassVar[int] = 500
    outcome: ClassVar[str | None] = None
    retry_after_s: ClassVar[int | None] = None
    remedy: ClassVar[str] = ""

    def __copy__(self) -> Self:
        """Return an equal error without a traceback or cause, whatever arguments the subclass's constructor takes."""
        copied = type(self).__new__(type(self), *self.args)
        vars(copied).update(vars(self))
        return copied


class InvalidArgument(AmberioError):
    """An argument, a header or the body of the request is not valid."""

    code, status = "InvalidArgument", 400
    remedy = "Correct what the message names."


class InvalidPath(AmberioError):
    """The path is not a valid object name, for example because it is empty, too long or not UTF-8."""

    code, status = "InvalidPath", 400
    remedy = "Name the bucket and the key, percent-encoded in UTF-8."


class KeyTooLong(AmberioError):
    """The object's key would be too long to store at the bucket's origin. Nothing was written."""

    code, status = "KeyTooLong", 400
    remedy = "Use a shorter key."


class BodyCutShort(AmberioError):
    """The client sent fewer bytes than it announced; nothing was written."""

    code, status = "IncompleteBody", 400
    remedy = "Send the request again, with all bytes."


class DigestMismatch(AmberioError):
    """The data does not match its checksum, so it was not stored or served."""

    code, status = "BadDigest", 400
    remedy = "Send the request again; if it fails again, check how the client hashes bodies."


class MalformedRequest(AmberioError):
    """The request is not valid HTTP/1.x."""

    code, status = "MalformedRequest", 400
    remedy = "Check the client, and any proxy in front of the node."


class Unauthorised(AmberioError):
    """The request lacks a valid proof that its sender has the cluster's secret."""

    code, status = "AccessDenied", 403
    remedy = "Answer the challenge ([nodes](../operate/security.md)), with the right `auth.cluster_secret`."


class Locked(AmberioError):
    """The object version is protected by a retention period or a legal hold. Nothing was changed."""

    code, status = "ObjectLocked", 403
    remedy = "Wait until the retention ends, or have the legal hold lifted ([object lock](../use/buckets.md))."


class NeverWritten(AmberioError):
    """No object exists at this path, and there is no record that one was deleted."""

    code, status = "NotFound", 404
    remedy = "Check the path."


class NoSuchRoute(AmberioError):
    """The URL matches no endpoint of this server."""

    code, status = "NoSuchRoute", 404
    remedy = "Check the URL."


class MethodNotAllowed(AmberioError):
    """The endpoint exists, but does not support this HTTP method.

    `allowed` lists the methods that the endpoint supports.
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
    """The request conflicts with the current state, usually because the object is not at the expected generation."""

    code, status = "GenerationConflict", 409
    remedy = "Read the object again, then decide whether to retry."


class WriteIdReused(AmberioError):
    """The write id (idempotency key) was already used for a different write to this path. Nothing was written."""

    code, status, outcome = "WriteIdReused", 409, "failed"
    remedy = "Use a new write id for each write."


class Deleted(AmberioError):
    """The object was deleted."""

    code, status = "Deleted", 410
    remedy = "Nothing. Earlier versions can be read by `?version=`."


class PreconditionFailed(AmberioError):
    """The object does not satisfy a condition of the request, such as `If-Match`."""

    code, status = "PreconditionFailed", 412
    remedy = "Read the object again, then decide whether to retry."


class TooLarge(AmberioError):
    """The request's body exceeds the size limit."""

    code, status = "TooLarge", 413
    remedy = "Send less, or raise `limits.object_bytes_max`."


class DocumentTooLarge(TooLarge):
    """The request's body, the data that it reads, or its response needs more memory than one request may use."""

    code, status = "DocumentTooLarge", 413
    remedy = "Send or ask for less, or raise `limits.documents_bytes_max` ([limits](limits.md))."


class JobLimitExceeded(InvalidArgument):
    """A query or a table operation exceeded the memory limit or the time limit of its worker process."""

    code, status = "JobLimitExceeded", 400
    remedy = "Ask for less, or raise `limits.worker_bytes_max` or `limits.worker_s` ([limits](limits.md))."


class QuotaExceeded(AmberioError):
    """The write would exceed the bucket's quota; nothing was written."""

    code, status, outcome = "QuotaExceeded", 403, "failed"
    remedy = (
        "Delete objects, old versions or unfinished uploads, or have the [quota](../operate/admin.md#quotas) raised."
    )


class RangeNotSatisfiable(AmberioError):
    """The requested byte range lies outside the object."""

    code, status = "InvalidRange", 416
    remedy = "Request a range within the object."


class HeaderTooLarge(AmberioError):
    """The request's headers exceed the size limit."""

    code, status = "HeaderTooLarge", 431
    remedy = "Send fewer or shorter headers, or raise `limits.header_bytes_max`."


class InternalError(AmberioError):
    """An unexpected error occurred in the server. The details are logged, and are not sent to the client."""

    code, status = "InternalError", 500
    remedy = "Check the node's log, and report the error."


def as_ours(error: Exception) -> "AmberioError":
    """Return an AmberioError unchanged, and wrap any other exception in an InternalError."""
    return error if isinstance(error, AmberioError) else InternalError(f"unexpected {type(error).__name__}: {error}")


class NotYetBuilt(AmberioError):
    """The request asks for a feature that the server does not support."""

    code, status = "NotImplemented", 501
    remedy = "Leave out what the message names."


class Overloaded(AmberioError):
    """The node has reached a limit on requests, memory or queued work. The request had no effect."""

    code, status, outcome, retry_after_s = "SlowDown", 503, "failed", 1
    remedy = "Wait as long as `Retry-After` says, then try again ([limits](limits.md))."


class RateLimited(Overloaded):
    """The access key or its account has exceeded its rate limit. The request had no effect."""


class NotReady(AmberioError):
    """The node is starting, draining, or catching up with other replicas. The request had no effect."""

    code, status, outcome, retry_after_s = "NotReady", 503, "failed", 1
    remedy = "Try again, or use another node."


class RegisterLost(NotReady):
    """This node's copy of the path's metadata is corrupt, and must be recovered from other replicas.

    The request had no effect. `promised_round` is an upper bound on the rounds of all ballots that the lost copy had
    promised.
    """

    def __init__(self, path: str, promised_round: int) -> None:
        super().__init__(f"the row of {path!r} is corrupt on the disk here, and is recovered from other replicas")
        self.promised_round = promised_round


class NoQuorum(AmberioError):
    """Too few replicas responded to form a quorum. It is certain that nothing was written.

    No replica was asked to accept the write; compare OutcomeUnknown.
    """

    code, status, outcome, retry_after_s = "NoQuorum", 503, "failed", 1
    remedy = "Start the nodes that are down, then try again; `GET /_/api/v1/nodes` names them."


class VersionNotLoaded(Overloaded):
    """The change needs an older version of the object, which could not be loaded in time. Nothing was changed.

    Such a version has left the head, and must first be read from its own register.
    """

    outcome = "failed"


class ReplacedMeanwhile(AmberioError):
    """The object was overwritten or deleted during the read, and its former content is no longer available.

    A retry reads the object's new state.
    """

    code, status, retry_after_s = "ReplacedMeanwhile", 503, 1
    remedy = "Try again."


class NothingWritten(AmberioError):
    """An unexpected error occurred before anything was written; the disk is healthy."""

    outcome = "failed"


class OutcomeUnknown(AmberioError):
    """The write was sent to the replicas, but too few confirmed it in time. It may take effect, now or later."""

    code, status, outcome = "OutcomeUnknown", 503, "unknown"
    retry_after_s: ClassVar[int | None] = 1
    remedy = "Retry with the same write id, which returns the first outcome; or read the object."


class NotShipped(OutcomeUnknown):
    """The write is stored in the cluster and can be read, but the origin refused to store this object.

    The status is one that clients do not retry automatically. The origin accepts other objects, so waiting does not
    help.
    """

    code, status, retry_after_s = "NotShipped", 424, None
    remedy = "Use another key, or have an operator see why the origin refuses it ([origin](../operate/origins.md))."


class NotSaved(OutcomeUnknown):
    """The change of settings is in effect, but is not saved at the origin yet, so a recovery could undo it.

    Only a site with a write-through origin sends this error. The status is one that clients do not retry automatically,
    because a retry would make the change twice.
    """

    code, status, retry_after_s = "NotSaved", 424, None
    remedy = "Repair the origin, which then [gets the change](../operate/recovery.md#what-waits-for-it)."


class OriginConflict(OutcomeUnknown):
    """Another writer has replaced the object at the bucket's exclusive origin. That writer's object is kept.

    A write that gets this error is stored in the cluster, and can be read. A read gets this error if the origin had the
    only copy of the body.
    """

    code, status, retry_after_s = "OriginConflict", 409, None
    remedy = "Have an operator choose one of the two objects ([conflicts](../operate/origins.md#conflicts))."


class DiskFull(AmberioError):
    """The disks of too many replicas are full; nothing was written."""

    code, status, outcome = "DiskFull", 507, "failed"
    remedy = "Free some space, or delete objects; writes then work again without a restart."


class DiskFailed(AmberioError):
    """The disk on which this node stores the requested data has failed. The request had no effect."""

    code, status, outcome, retry_after_s = "DiskFailed", 503, "failed", 1
    remedy = "Use another node, and replace the disk ([disks](../operate/nodes-and-disks.md#replace-a-disk))."


class ChecksumMismatch(AmberioError):
    """Part of the object is corrupt, and no replica has an intact copy. Corrupt data is never served."""

    code, status = "DataCorrupted", 500
    remedy = "Restore the object from your own copy, or from a backup ([backup](../operate/recovery.md#back-up))."


class KeyUnavailable(AmberioError):
    """The node lacks a master key that the cluster uses, or cannot reach the key service; nothing was written."""

    code, status, outcome, retry_after_s = "KeyUnavailable", 503, "failed", 1
    remedy = "Use another node, and check this node's master keys ([encryption](../operate/security.md))."


class NoSuchMasterKey(AmberioError):
    """The requested master key does not exist or is unusable, both in the configuration and in Vault."""

    code, status = "NoSuchMasterKey", 400
    remedy = "Name another key, or have an operator add it ([encryption](../operate/security.md#encrypt-objects))."


class BadSeal(ChecksumMismatch):
    """Encrypted data failed authentication, because it was altered or belongs to something else."""


class BadEnvelope(BadSeal):
    """An object is labelled as encrypted by Amberio, but lacks valid metadata for decrypting it under this name."""

    code, status = "BadEnvelope", 502
    remedy = (
        "Read the object under [its original name](../operate/security.md#encrypted-objects-at-an-origin), or write "
        "it again. If it is not encrypted, remove its metadata `amberio-encrypted` at the origin."
    )


class MembershipConflict(AmberioError):
    """The cluster's current state does not allow this change of membership. Nothing was changed."""

    code, status = "MembershipConflict", 409
    remedy = "Do what the message says ([membership](../operate/nodes-and-disks.md))."


class DiskConflict(AmberioError):
    """The current state of the node's disks does not allow this disk operation. Nothing was changed."""

    code, status = "DiskConflict", 409
    remedy = "Do what the message says ([disks](../operate/nodes-and-disks.md#add-or-drain-a-disk))."


class UpgradeIncomplete(AmberioError):
    """The upgrade cannot be finalized, because a node is down or still runs an earlier release."""

    code, status = "UpgradeIncomplete", 409
    remedy = "Start the nodes that the message names with the new release ([upgrades](../operate/deploy.md#upgrade))."


class PeerError(AmberioError):
    """Another node was unreachable, or did not respond in time.

    Clients seldom see this error, because a failed quorum is reported as NoQuorum or OutcomeUnknown.
    """

    code, status = "PeerUnavailable", 503
    remedy = "Check that the node runs, and can be reached ([nodes](../operate/security.md#connections-between-nodes))."


class TargetUnavailable(AmberioError):
    """A notification or replication target did not accept a delivery.

    The delivery is retried, and no client sees this error.
    """


class Unrecoverable(AmberioError):
    """The recovery checkpoint at the origin cannot be used, so nothing was changed.
    The checkpoint is missing or damaged, belongs to another site, or is encrypted with a different master key.
    """

    code, status = "Unrecoverable", 409
    remedy = "Do what the message says ([recovery](../operate/recovery.md))."


class CheckpointDamaged(Unrecoverable):
    """An object of the recovery checkpoint is missing or has been altered.

    `section` names the section to which the object belongs, or is "" if the object is the manifest.
    """

    def __init__(self, message: str, section: str = "") -> None:
        super().__init__(message)
        self.section = section


class ForeignCheckpoint(Unrecoverable):
    """The origin holds the recovery checkpoint of another site in place of this site's."""


Classification = Literal["answer", "refusal", "outage", "unknown"]
"""The four ways in which a request to an origin can end, as explained in `impl/origin/remote/client/responses.py`."""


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
    """The base class of all errors from requests to an origin. `reply` holds the origin's response, if any."""

    classification: ClassVar[Classification] = "refusal"
    reply = OriginReply()

    def __init__(self, text: str, reply: OriginReply | None = None) -> None:
        super().__init__(text)
        self.reply = reply or self.reply

    @property
    def detail(self) -> str:
        """The description of the error for operators. Unlike the message for clients, it may contain addresses."""
        return self.reply.message if self.reply.message and self.reply.status < 400 else str(self)


class OriginUnavailable(OriginError):
    """The origin could not be reached, or did not return a usable response."""

    classification: ClassVar[Classification] = "outage"
    code, status, retry_after_s = "OriginUnavailable", 503, 1
    remedy = "Try again. `amberio origin status` says what is wrong ([outages](../operate/cache.md#outages))."


class OriginOutcomeUnknown(OriginUnavailable):
    """A write was sent to the origin, and got no definite response. The write may take effect, now or later."""

    classification, outcome = "unknown", "unknown"


class OtherBytesStored(OriginOutcomeUnknown):
    """The origin confirmed a write, but with an ETag or checksum that does not match the data that was sent.

    `reply.etag` is the ETag that the origin reported.
    """


class LookupExpired(OriginUnavailable):
    """The cluster has no record of the path, and its lookup at the origin has expired. The request had no effect."""

    outcome = "failed"


class NegativeResponse(OriginError):
    """The base class of the errors with which an origin states that it has not executed a request."""


class NotAtOrigin(NegativeResponse):
    """The origin has no object under this key."""

    classification, code, status = "answer", "NotAtOrigin", 404
    remedy = "List the shipped objects with `GET /_/api/v1/archive/index`."


class RangeNotAtOrigin(NegativeResponse, RangeNotSatisfiable):
    """The requested byte range lies outside the object at the origin."""

    classification = "answer"


class OriginChanged(NegativeResponse):
    """The object at the origin has unexpectedly been changed, deleted or created. The request had no effect."""

    classification, code, status = "answer", "OriginChanged", 412
    remedy = "Find out what else writes to the origin's bucket, then try again."


class OriginThrottled(NegativeResponse):
    """The origin is limiting the cluster's request rate. The request had no effect."""

    code, status, retry_after_s = "OriginThrottled", 503, 1
    remedy = "Try again later."

    @property
    def after_s(self) -> float | None:
        """The delay that the origin requested with Retry-After, or None if it gave no number of seconds."""
        text = dict(self.reply.headers).get("retry-after", "")
        return float(text) if text.isdecimal() else None


class OriginCorrupted(NegativeResponse):
    """Data sent to or received from the origin does not match its checksum, so it was not stored or served."""

    code, status = "OriginCorrupted", 502
    remedy = "Try again; if the error persists, rewrite the object."


class OriginRefused(NegativeResponse):
    """The origin refused the request for a reason that an operator must fix, such as a lack of space.
    The request had no effect.
    """

    code, status = "OriginRefused", 502
    remedy = "Check the origin's settings, and its keys' permissions."


class OriginUnusable(OriginRefused):
    """The origin refuses requests because of a problem with its setup.
    It rejects the cluster's access key or clock, or does not have the bucket.
    """

    code, status, retry_after_s = "OriginUnusable", 503, 1
    remedy = OriginUnavailable.remedy


class OriginDenied(OriginRefused):
    """The origin responded with 403, because the cluster's credentials lack permission. The request had no effect."""

    code, status = "OriginDenied", 403


class ObjectArchived(OriginDenied):
    """The origin has moved the object to an archival storage class, from which it cannot be read."""

    code, status = "ObjectArchived", 403
    remedy = "Send RestoreObject first ([archived objects](../operate/origins.md#archived-objects))."


class Fenced(OriginRefused):
    """The exclusive origin belongs to another cluster, or to the site that has replaced this one."""

    code, status = "Fenced", 409
    remedy = "Do what the message says ([recovery](../operate/recovery.md#the-fence))."


class ObjectRefused(OriginRefused):
    """The origin refuses this one object because of its key, size or metadata, but accepts others."""


class ObjectAltered(ObjectRefused):
    """The origin stored different data than it was sent for this object.

    `reply.etag` is the ETag of the data that the origin stored.
    """


class NewerFormat(ObjectRefused):
    """The data was written by a later release, in a format that this release cannot read. Nothing was changed."""

    code, status = "NewerFormat", 502
    remedy = "[Upgrade](../operate/deploy.md#upgrade) to the release that wrote the data, or to a later one."


class OriginReadOnly(AmberioError):
    """The bucket's exclusive origin is read-only; nothing was written."""

    code, status = "OriginReadOnly", 403
    remedy = "Write to another bucket, or have the origin made writable ([exclusive mode](../operate/origins.md))."


class ForeignObject(AmberioError):
    """The request would rewrite an object that someone else wrote to the origin; nothing was changed."""

    code, status = "ForeignObject", 409
    remedy = "Replace the object with a PUT or a copy first ([foreign objects](../operate/origins.md#foreign-objects))."


class AttachmentConflict(AmberioError):
    """The operation conflicts with whether, or how, the bucket is attached to an origin. Nothing was changed."""

    code, status = "AttachmentConflict", 409
    remedy = "Do what the message says ([cache](../operate/cache.md))."


class PinTooLarge(AmberioError):
    """The objects below a prefix do not fit into the space that the nodes have left for pins. Nothing was pinned."""

    code, status = "PinTooLarge", 409
    remedy = "Pin a smaller prefix, keep fewer copies, or enlarge the cache ([pins](../operate/pins.md#space))."


class ConfigError(AmberioError):
    """The configuration is invalid or cannot be used.

    The message has one line for each error, with the key, its value, and a remedy.
    """

    code, status = "InvalidConfiguration", 500


class Damaged(ConfigError):
    """A disk is so badly corrupted that its node cannot use any of the data on it."""


class RegistryUnavailable(AmberioError):
    """The external registry (etcd or Redis) is unreachable, or has refused the request.

    A node that has its own copy of the cluster record can start without the registry.
    """

    code, status = "RegistryUnavailable", 503


def drop_tracebacks(error: BaseException | None) -> None:
    """Remove the tracebacks of a handled error and of the errors that led to it.

    The readers of a body keep their error in order to raise it again. Its traceback refers to the reader, so the two
    form a cycle. The buffers in its frames would then stay in memory, outside any budget, until the next garbage
    collection.
    """
    while error is not None:
        error = error.with_traceback(None).__context__


class WithoutTracebacks:
    """A context whose expected errors and cancellations leave it without their tracebacks. Bugs keep theirs.

    Use it around work that holds a body, if a task or an attribute will keep the error. The frames of such work usually
    refer to that task or attribute, if only through an `asyncio.timeout`; see `drop_tracebacks`.
    """

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if isinstance(error, AmberioError) or not isinstance(error, Exception):
            drop_tracebacks(error)
