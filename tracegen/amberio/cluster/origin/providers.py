"""The profiles of S3 providers: what each one's documentation, source or users say that it does.

A profile is a list of rules in front of a correct store, and each rule names its source. `owner/name#N` is an issue or
a pull request on GitHub, which is weaker than a vendor's document. A profile has only the behaviour that its sources
describe, so passing under it is no test of the real provider.
"""

import gzip
import math
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple
from urllib.parse import parse_qs, urlsplit

from tracegen.backends.origin_flaws import StoreRequest
from tracegen.backends.origin_responses import s3_error
from tracegen.core.cluster import Response

Execute = Callable[[StoreRequest], Response]
"""A function that passes a request on to the remaining rules and the store."""
RESTORE_S: Final = 60.0
"""The duration of a restore. A real one takes minutes or hours."""
_CHECKSUM: Final = ("x-amz-checksum-crc", "x-amz-checksum-sha", "x-amz-trailer")
_KNOWN_TO_S3PROXY: Final = (
    *("x-amz-acl", "x-amz-api-version", "x-amz-checksum-algorithm", "x-amz-checksum-crc64nvme", "x-amz-content-sha256"),
    *("x-amz-copy-source", "x-amz-date", "x-amz-decoded-content-length", "x-amz-meta-", "x-amz-metadata-directive"),
    *("x-amz-sdk-checksum-algorithm", "x-amz-storage-class", "x-amz-trailer", "x-amz-user-agent"),
)


class ProviderStore:
    """A store that applies the rules of a profile to each request before `execute`, a correct store, gets it.

    Attributes:
        applied: The number of responses that each rule has changed or made, by the name of its function.
        archived: The paths of the objects that a lifecycle rule has moved to an archival storage class.
        changed_s: The time of the last change of each path.
        conflicts: The id of the upload that has met a conflict, by its path.
        restored_s: The time at which the restore of an archived object ends, by its path.
    """

    def __init__(self, profile: "Sequence[Rule]", execute: Execute, now_s: Callable[[], float]) -> None:
        self.applied = Counter[str]()
        self.archived: set[str] = set()
        self.changed_s: dict[str, float] = {}
        self.conflicts: dict[str, str] = {}
        self.restored_s: dict[str, float] = {}
        self.now_s = now_s
        self._profile = profile
        self._execute = execute

    def respond(self, request: StoreRequest, first_rule: int = 0) -> Response:
        """Return the provider's response to a request."""
        if first_rule == len(self._profile):
            return self._execute(request)
        rule, rest = self._profile[first_rule], partial(self.respond, first_rule=first_rule + 1)
        if (response := rule.apply(self, request, rest)) is None:
            return rest(request)
        self.applied[rule.apply.__name__] += 1
        return response


class Rule(NamedTuple):
    """One behaviour of a provider. `apply` returns the response, or None if the rule does not concern the request."""

    apply: Callable[[ProviderStore, StoreRequest, Execute], Response | None]
    source: str


def conflict_ends_an_upload(store: ProviderStore, request: StoreRequest, _: Execute) -> Response | None:
    """The first conditional completion for each key meets a concurrent write, and that upload never completes."""
    if not _is_completion(request) or not _is_conditional(request):
        return None
    upload = _query(request)["uploadId"][0]
    is_doomed = store.conflicts.setdefault(_path(request), upload) == upload
    return s3_error(409, "ConditionalRequestConflict") if is_doomed else None


def completion_fails_after_200(_: ProviderStore, request: StoreRequest, execute: Execute) -> Response | None:
    if not _is_completion(request):
        return None
    body = b"  " + execute(request).body
    return Response(200, {b"content-length": b"%d" % len(body)}, body)


def archived_object_needs_restore(store: ProviderStore, request: StoreRequest, execute: Execute) -> Response | None:
    """An archived object can be read only RESTORE_S after a RestoreObject. Any other object cannot be restored."""
    path, query = _path(request), _query(request).keys() - {"versionId"}
    if path not in store.archived:
        return s3_error(403, "InvalidObjectState") if "restore" in query else None
    is_restored = store.now_s() >= store.restored_s.get(path, math.inf)
    if "restore" in query:
        if path in store.restored_s:
            return Response(200, {}, b"") if is_restored else s3_error(409, "RestoreAlreadyInProgress")
        store.restored_s[path] = store.now_s() + RESTORE_S
        return Response(202, {}, b"")
    if query or request.method not in ("GET", "HEAD"):
        return None
    if request.method == "GET" and not is_restored:
        return s3_error(403, "InvalidObjectState")
    headers = {**(response := execute(request)).headers, b"x-amz-storage-class": b"GLACIER"}
    if path in store.restored_s:
        headers[b"x-amz-restore"] = b'ongoing-request="false"' if is_restored else b'ongoing-request="true"'
    return Response(response.status, headers, response.body)


def checksum_needs_kms_decrypt(_: ProviderStore, request: StoreRequest, __: Execute) -> Response | None:
    return s3_error(403, "AccessDenied") if "x-amz-checksum-mode" in request.headers else None


def delete_rejects_if_match(_: ProviderStore, request: StoreRequest, __: Execute) -> Response | None:
    return s3_error(501, "NotImplemented") if request.method == "DELETE" and _is_conditional(request) else None


def delete_ignores_if_match(_: ProviderStore, request: StoreRequest, execute: Execute) -> Response | None:
    if request.method != "DELETE" or not _is_conditional(request):
        return None
    return execute(request._replace(headers={name: its for name, its in request.headers.items() if name != "if-match"}))


def policy_requires_conditions(_: ProviderStore, request: StoreRequest, __: Execute) -> Response | None:
    """The policy denies each write and delete without a condition. A copy is impossible even with one."""
    if not (_creates_object(request) or (request.method == "DELETE" and not _query(request))):
        return None
    if not _is_conditional(request):
        return s3_error(403, "AccessDenied")
    return s3_error(501, "NotImplemented") if "x-amz-copy-source" in request.headers else None


def two_digests_are_refused(_: ProviderStore, request: StoreRequest, __: Execute) -> Response | None:
    has_both = "content-md5" in request.headers and any(name.startswith(_CHECKSUM) for name in request.headers)
    return s3_error(400, "InvalidRequest") if request.method == "PUT" and has_both else None


def part_rejects_sha(_: ProviderStore, request: StoreRequest, __: Execute) -> Response | None:
    has_sha = any(name.startswith("x-amz-checksum-sha") for name in request.headers)
    return s3_error(501, "NotImplemented") if has_sha and "partNumber" in _query(request) else None


def one_change_in_a_second(store: ProviderStore, request: StoreRequest, execute: Execute) -> Response | None:
    if not (_creates_object(request) or (request.method == "DELETE" and not _query(request))):
        return None
    if store.now_s() < store.changed_s.get(_path(request), -1.0) + 1:
        return s3_error(429, "ServiceUnavailable")
    if (response := execute(request)).status < 300:
        store.changed_s[_path(request)] = store.now_s()
    return response


def gzip_is_decompressed(_: ProviderStore, request: StoreRequest, execute: Execute) -> Response | None:
    """Unless a read accepts gzip, such an object comes whole, decompressed and without a length."""
    if request.method not in ("GET", "HEAD") or _query(request) or "gzip" in request.headers.get("accept-encoding", ""):
        return None
    whole = execute(StoreRequest("GET", request.target, {}, b""))
    if whole.headers.get(b"content-encoding") != b"gzip":
        return None
    return Response(200, _without(whole, b"content-encoding", b"content-length"), gzip.decompress(whole.body))


def accepted_gzip_is_applied(_: ProviderStore, request: StoreRequest, execute: Execute) -> Response | None:
    """If a read accepts gzip, any other response is compressed, and has no length."""
    if request.method not in ("GET", "HEAD") or "gzip" not in request.headers.get("accept-encoding", ""):
        return None
    if b"content-encoding" in (plain := execute(request)).headers:
        return None
    headers = _without(plain, b"content-length") | {b"content-encoding": b"gzip"}
    return Response(plain.status, headers, gzip.compress(plain.body, mtime=0))


def accept_encoding_is_rewritten(_: ProviderStore, request: StoreRequest, __: Execute) -> Response | None:
    is_signed = "accept-encoding" in request.headers.get("authorization", "")
    return s3_error(403, "SignatureDoesNotMatch") if is_signed else None


def quoted_etag_never_matches(_: ProviderStore, request: StoreRequest, __: Execute) -> Response | None:
    is_quoted = '"' in request.headers.get("if-match", "")
    return s3_error(412, "PreconditionFailed") if is_quoted and _creates_object(request) else None


def metadata_counts_whole_names(_: ProviderStore, request: StoreRequest, __: Execute) -> Response | None:
    size_bytes = sum(len(name + value) for name, value in request.headers.items() if name.startswith("x-amz-meta-"))
    return s3_error(400, "MetadataTooLarge") if size_bytes > 2048 else None


def checksum_headers_are_refused(_: ProviderStore, request: StoreRequest, __: Execute) -> Response | None:
    is_refused = any(name.startswith(("x-amz-checksum-", "x-amz-sdk-checksum-")) for name in request.headers)
    return s3_error(400, "InvalidArgument") if is_refused else None


def unknown_headers_are_refused(_: ProviderStore, request: StoreRequest, __: Execute) -> Response | None:
    is_unknown = any(name.startswith("x-amz-") and not name.startswith(_KNOWN_TO_S3PROXY) for name in request.headers)
    return s3_error(501, "NotImplemented") if is_unknown else None


_AWS: Final = (
    Rule(completion_fails_after_200, "S3 API reference, CompleteMultipartUpload"),
    Rule(conflict_ends_an_upload, "S3 API reference, CompleteMultipartUpload, If-Match and If-None-Match"),
    Rule(archived_object_needs_restore, "S3 API reference, GetObject, HeadObject and RestoreObject"),
)
PROFILES: Final[Mapping[str, Sequence[Rule]]] = {
    "aws": _AWS,
    "aws_before_september_2025": (*_AWS, Rule(delete_rejects_if_match, "localstack/localstack#13894")),
    "r2": (
        Rule(two_digests_are_refused, "vectordotdev/vector#23029, aws/aws-sdk-ruby#3174"),
        Rule(part_rejects_sha, "Alos-no/Cloudflare.NET#43"),
        Rule(one_change_in_a_second, "developers.cloudflare.com/r2/api/error-codes, 10058; unkeyed/unkey#6021"),
        Rule(gzip_is_decompressed, "aws/aws-sdk-go-v2#2848"),
        Rule(accepted_gzip_is_applied, "rclone/rclone#8137"),
    ),
    "gcs": (
        Rule(one_change_in_a_second, "cloud.google.com/storage/quotas, as quoted in quickwit-oss/quickwit#5211"),
        Rule(accept_encoding_is_rewritten, "rclone/rclone#6670"),
        Rule(gzip_is_decompressed, "cloud.google.com/storage/docs/transcoding; rclone/rclone#2658"),
    ),
    "ceph": (Rule(quoted_etag_never_matches, "block/buzz#3002; for DigitalOcean Spaces, slatedb/slatedb#1818"),),
    "minio": (
        Rule(metadata_counts_whole_names, "minio/minio, cmd/generic-handlers.go, isHTTPHeaderSizeTooLarge"),
        Rule(delete_ignores_if_match, "the test at attachment, against MinIO itself"),
    ),
    "b2": (Rule(checksum_headers_are_refused, "vatesfr/xen-orchestra#8358, iterate-ch/cyberduck#16107"),),
    "s3proxy": (Rule(unknown_headers_are_refused, "gaul/s3proxy, S3ProxyHandler.java and AwsHttpHeaders.java"),),
}
"""The rules of each provider, for a bucket with the default settings."""
REQUIRED_CONDITIONS: Final = Rule(
    policy_requires_conditions, "S3 user guide, conditional-writes-enforce and conditional-delete-enforce"
)
NO_KMS_DECRYPT: Final = Rule(checksum_needs_kms_decrypt, "S3 API reference, HeadObject, x-amz-checksum-mode")


def _path(request: StoreRequest) -> str:
    return urlsplit(request.target).path


def _query(request: StoreRequest) -> dict[str, list[str]]:
    return parse_qs(urlsplit(request.target).query, keep_blank_values=True)


def _is_completion(request: StoreRequest) -> bool:
    return request.method == "POST" and "uploadId" in _query(request)


def _creates_object(request: StoreRequest) -> bool:
    return _is_completion(request) or (request.method == "PUT" and not _query(request))


def _is_conditional(request: StoreRequest) -> bool:
    return "if-match" in request.headers or "if-none-match" in request.headers


def _without(response: Response, *names: bytes) -> dict[bytes, bytes]:
    return {name: value for name, value in response.headers.items() if name not in names}
