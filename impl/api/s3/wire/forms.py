"""Form uploads (POST Object): reads multipart/form-data as it arrives, and checks its signed policy.

python-multipart finds the parts; this module applies S3's rules ("POST Object", the S3 API Reference). Field names are
case-insensitive, the file comes last (anything after it is ignored), and `${filename}` is replaced in the key.
The policy is checked once the fields are complete and before any of the file is stored.

A form must satisfy its own policy and then access control, like any other request. So its fields
are turned into the headers of an equivalent PUT.
"""

import base64
import logging
import re
from collections.abc import Mapping, Sequence
from datetime import datetime
from enum import Enum
from typing import Final
from urllib.parse import urlencode

import msgspec
from python_multipart import MultipartParser
from python_multipart.exceptions import FormParserError
from python_multipart.multipart import parse_options_header

from impl.access.auth import AuthKind, Payload, PayloadKind, Verified, Verifier, version_2
from impl.access.auth.claim import SIGNATURE, SignedCredentials, epoch_s, read_credential
from impl.access.auth.signing import ALGORITHM
from impl.access.credentials import ANONYMOUS, Identity
from impl.api.http.exchange import Request
from impl.api.s3.wire import metadata, xml
from impl.api.s3.wire.metadata import OBJECT_TAGS_MAX, check_tags
from impl.api.s3.wire.requests import Tagging
from impl.base.s3_errors import (
    AccessDenied,
    AuthorizationQueryParametersError,
    EntityTooLarge,
    EntityTooSmall,
    IncorrectNumberOfFilesInPostRequest,
    InvalidArgument,
    InvalidPolicyDocument,
    MalformedPOSTRequest,
    MaxPostPreDataLengthExceeded,
    RequestIsNotMultiPartContent,
    S3Error,
    UserKeyMustBeSpecified,
)
from impl.base.text import parse_json
from impl.node.interface import BodySource

FIELDS_BYTES_MAX: Final = 20 * 1024
"""The maximum total size of the names and values of all form fields before the file, as in S3."""
FIELD_OVERHEAD_BYTES: Final = 16
"""The size counted for each field besides its name and value, so that the number of empty fields is limited too."""
PART_HEADERS_MAX: Final = 8
PART_HEADER_BYTES_MAX: Final = 4096
FILE: Final = "file"
_FILE_NAME: Final = "${filename}"
_BOUNDARY: Final = re.compile(rb"[0-9A-Za-z'()+_,./:=? -]{0,69}[0-9A-Za-z'()+_,./:=?-]")

# it logs a warning for every malformed body, which is reported to the client as an error
logging.getLogger("python_multipart.multipart").setLevel(logging.ERROR)

SIGNED_FIELDS: Final = ("policy", "x-amz-algorithm", "x-amz-credential", "x-amz-date", "x-amz-signature")
_SIGNED_FIELDS_V2: Final = ("policy", "awsaccesskeyid", "signature")
"""The fields of Signature Version 2, which boto3 uses by default to sign forms for endpoints other than AWS."""
IGNORED_PREFIX: Final = "x-ignore-"
CONDITIONS_MAX: Final = 1000
_UNCONDITIONED: Final = frozenset({"x-amz-signature", *_SIGNED_FIELDS_V2})
_EXPIRATION: Final = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(?:\.[0-9]{1,9})?Z")
_AS_HEADERS: Final = frozenset(
    {"cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "expires"}
)
_NO_HEADERS: Final = (*SIGNED_FIELDS, "x-amz-content-sha256", "x-amz-trailer", "x-amz-copy-source", "x-amz-tagging")
_OF_REQUEST: Final = ("host",)
"""The headers that are kept from the form's HTTP request, because responses need them."""
_NAME: Final = re.compile("[a-z0-9_.-]+")


class Form(msgspec.Struct, frozen=True):
    """The fields that precede the file in an upload form.

    `fields` has lower-case names, and `${filename}` in the key is already replaced. `file_name` has no directories, and
    is "" if it is missing. `file_type` is the content type of the file's part, or "".
    """

    fields: Mapping[str, str]
    file_name: str
    file_type: str

    @property
    def key(self) -> str:
        """The key of the object that the form uploads."""
        return self.fields["key"]


class FormReader:
    """An incremental parser for the multipart/form-data body of an upload, given its Content-Type header.

    Pass the body to `feed`, and then call `finish`. `form` holds the fields once the file begins, and is None before.

    Raises:
        RequestIsNotMultiPartContent: The content type is not multipart/form-data.
        MalformedPOSTRequest: The content type has no valid boundary.
    """

    def __init__(self, content_type: bytes) -> None:
        kind, options = parse_options_header(content_type)
        if kind != b"multipart/form-data":
            raise RequestIsNotMultiPartContent()
        boundary = options.get(b"boundary", b"")
        if not _BOUNDARY.fullmatch(boundary):
            raise MalformedPOSTRequest(
                "the content type multipart/form-data must have a boundary of 1 to 70 characters"
            )
        self.form: Form | None = None
        self._parser = MultipartParser(
            boundary,
            {
                "on_part_begin": self._on_part_begin,
                "on_header_begin": self._on_header_begin,
                "on_header_field": self._on_header_field,
                "on_header_value": self._on_header_value,
                "on_header_end": self._on_header_end,
                "on_headers_finished": self._on_headers_finished,
                "on_part_data": self._on_part_data,
                "on_part_end": self._on_part_end,
                "on_end": self._on_end,
            },
            max_header_count=PART_HEADERS_MAX,
            max_header_size=PART_HEADER_BYTES_MAX,
        )
        self._beginning = b"--" + boundary
        """The rest of the boundary that the body must begin with, as the parser may skip other beginnings."""
        self._failure: S3Error | None = None
        self._fields: dict[str, str] = {}
        self._fields_bytes = 0
        self._headers: dict[bytes, bytes] = {}
        self._header_name = bytearray()
        self._header_value = bytearray()
        self._field_name: str | None = None
        self._field_value = bytearray()
        self._in_file = False
        self._file: list[bytes] = []
        self._ended = False

    def feed(self, piece: bytes) -> list[bytes]:
        """Parse the next piece of the body, and return the bytes of the file that it contains, in order.

        The result is empty until `form` is set. After an error, every call raises it again.

        Raises:
            MalformedPOSTRequest: The body is not well-formed.
            MaxPostPreDataLengthExceeded: The fields before the file are too large.
            UserKeyMustBeSpecified: There is no key before the file.
            InvalidArgument: A field is repeated.
        """
        if self._failure is not None:
            raise self._failure
        try:
            self._check_beginning(piece)
            self._parser.write(piece)
        except FormParserError as error:
            self._failure = MalformedPOSTRequest(f"the body is not well-formed multipart/form-data: {error}")
            raise self._failure from None
        except S3Error as error:
            self._failure = error
            raise
        file, self._file = self._file, []
        return file

    def finish(self) -> None:
        """Check that the form is complete, after its last bytes have been fed.

        Raises:
            MalformedPOSTRequest: The body was cut short.
            IncorrectNumberOfFilesInPostRequest: The form has no file.
        """
        if self._failure is not None:
            raise self._failure
        if not self._ended:
            raise MalformedPOSTRequest("the body ended before its closing boundary")
        if self.form is None:
            raise IncorrectNumberOfFilesInPostRequest()

    # -- the parser's callbacks, in the order in which they come

    def _on_part_begin(self) -> None:
        self._headers = {}
        self._field_name = None

    def _on_header_begin(self) -> None:
        self._header_name, self._header_value = bytearray(), bytearray()

    def _on_header_field(self, piece: bytes, start: int, end: int) -> None:
        self._header_name += piece[start:end]

    def _on_header_value(self, piece: bytes, start: int, end: int) -> None:
        self._header_value += piece[start:end]

    def _on_header_end(self) -> None:
        self._headers[bytes(self._header_name).lower()] = bytes(self._header_value)

    def _on_headers_finished(self) -> None:
        if self.form is not None:
            return
        kind, options = parse_options_header(self._headers.get(b"content-disposition"))
        if kind != b"form-data" or b"name" not in options:
            raise MalformedPOSTRequest("a part has no Content-Disposition: form-data with a name")
        name = _text(options[b"name"], "the name of a field").lower()
        if name == FILE:
            self.form = self._begin_file(_text(options.get(b"filename", b""), "the name of the file"))
            self._in_file = True
            return
        if name in self._fields:
            raise InvalidArgument(f"the field {name[:80]!r} is given twice; give it once", ArgumentName=name[:80])
        self._count(len(options[b"name"]) + FIELD_OVERHEAD_BYTES)
        self._field_name, self._field_value = name, bytearray()

    def _on_part_data(self, piece: bytes, start: int, end: int) -> None:
        if self._in_file:
            self._file.append(piece[start:end])
        elif self._field_name is not None:
            self._count(end - start)
            self._field_value += piece[start:end]

    def _on_part_end(self) -> None:
        self._in_file = False
        if self._field_name is not None:
            self._fields[self._field_name] = _text(bytes(self._field_value), f"the field {self._field_name[:80]!r}")
            self._field_name = None

    def _on_end(self) -> None:
        self._ended = True

    # -- the rules

    def _check_beginning(self, piece: bytes) -> None:
        awaited, self._beginning = self._beginning[: len(piece)], self._beginning[len(piece) :]
        if not piece.startswith(awaited):
            raise MalformedPOSTRequest("the body does not begin with the boundary of its content type")

    def _count(self, size_bytes: int) -> None:
        self._fields_bytes += size_bytes
        if self._fields_bytes > FIELDS_BYTES_MAX:
            raise MaxPostPreDataLengthExceeded(
                f"the fields before the file have more than {FIELDS_BYTES_MAX} bytes; is the file the last field?"
            )

    def _begin_file(self, file_name: str) -> Form:
        file_name = file_name.replace("\\", "/").rpartition("/")[2]
        key = self._fields.get("key")
        if not key:
            raise UserKeyMustBeSpecified("a form must have the field key before the file")
        if key.count(_FILE_NAME) * len(file_name) > FIELDS_BYTES_MAX:
            raise MaxPostPreDataLengthExceeded(f"with the file's name, the key has more than {FIELDS_BYTES_MAX} bytes")
        fields = {**self._fields, "key": key.replace(_FILE_NAME, file_name)}
        return Form(fields, file_name, self._headers.get(b"content-type", b"").decode("latin-1"))


def _text(raw: bytes, what: str) -> str:
    try:
        return raw.decode()
    except UnicodeDecodeError:
        raise MalformedPOSTRequest(f"{what} is not valid UTF-8") from None


class Comparison(Enum):
    """The operator with which a condition of a form's policy compares a field."""

    EQUAL = "eq"
    STARTS_WITH = "starts-with"


class FormCondition(msgspec.Struct, frozen=True):
    """A condition of a form's policy: the field (named in lower case) must equal `value`, or start with it."""

    comparison: Comparison
    field: str
    value: str

    def holds(self, value: str) -> bool:
        """Return whether a field's value satisfies the condition.

        If "starts-with" is applied to a comma-separated list of content types, each of them must match.
        """
        if self.comparison is Comparison.EQUAL:
            return value == self.value
        values = [part.strip() for part in value.split(",")] if self.field == "content-type" else [value]
        return all(part.startswith(self.value) for part in values)

    def __str__(self) -> str:
        return f'["{self.comparison.value}", "${self.field}", "{self.value}"]'


class SizeRange(msgspec.Struct, frozen=True):
    """The inclusive range of sizes that a form's file may have. If `high_bytes` is None, the range sets no maximum."""

    low_bytes: int = 0
    high_bytes: int | None = None

    def check(self, size_bytes: int, ended: bool) -> None:
        """Check the size of a file that is arriving. `ended` says whether the file is complete.

        Raises:
            EntityTooLarge: The size is above the range.
            EntityTooSmall: The file is complete, and its size is below the range.
        """
        if self.high_bytes is not None and size_bytes > self.high_bytes:
            raise EntityTooLarge(ProposedSize=size_bytes, MaxSizeAllowed=self.high_bytes)
        if ended and size_bytes < self.low_bytes:
            raise EntityTooSmall(ProposedSize=size_bytes, MinSizeAllowed=self.low_bytes)

    def within(self, other: "SizeRange") -> "SizeRange":
        """Return the intersection of this range and another."""
        highs = [high for high in (self.high_bytes, other.high_bytes) if high is not None]
        return SizeRange(max(self.low_bytes, other.low_bytes), min(highs, default=None))


class FormPolicy(msgspec.Struct, frozen=True):
    """The parsed policy of an upload form. `expires_s` is in seconds since the Unix epoch."""

    expires_s: float
    conditions: tuple[FormCondition, ...]
    size: SizeRange


class VerifiedForm(msgspec.Struct, frozen=True):
    """The verified signer of an upload form, and the sizes that its policy permits for the file.

    `algorithm` is the signature algorithm, or None for an anonymous form. `signed_at_s` is the Unix time of signing, or
    0 if the form does not state it.
    """

    identity: Identity
    size: SizeRange
    algorithm: str | None = None
    signed_at_s: int = 0


async def verify_form(verifier: Verifier, form: Form, bucket: str, now_s: float) -> VerifiedForm:
    """Verify an upload form's signature and policy, and return its signer and the permitted file sizes.

    A form with neither a signature nor a policy is anonymous.

    Raises:
        InvalidArgument: One of the signature's fields is missing.
        AuthorizationQueryParametersError: One of those fields is malformed.
        InvalidRequest: The form uses Signature Version 2, which is disabled.
        InvalidAccessKeyId, SignatureDoesNotMatch: The key is unknown, or the signature is wrong.
        InvalidPolicyDocument: The policy is malformed.
        AccessDenied: The policy has expired, or the form does not satisfy it.
    """
    fields = form.fields
    is_v2 = "x-amz-algorithm" not in fields and ("awsaccesskeyid" in fields or "signature" in fields)
    signed = _SIGNED_FIELDS_V2 if is_v2 else SIGNED_FIELDS
    if not any(name in fields for name in signed):
        return VerifiedForm(ANONYMOUS, SizeRange())
    for name in signed:
        if not fields.get(name):
            raise InvalidArgument(
                f"Bucket POST must contain a field named '{name}'. If it is specified, please check the order of the "
                "fields.",
                ArgumentName=name,
            )
    token = fields.get("x-amz-security-token", "")
    text = [fields["policy"].encode()]
    if is_v2:
        identity = await verifier.check_v2(
            version_2.Version2Credentials(fields["awsaccesskeyid"], fields["signature"]), text, token
        )
        algorithm, signed_at_s = version_2.ALGORITHM, 0
    else:
        identity, _ = await verifier.check(claim := _claim(fields), text, token)
        algorithm, signed_at_s = ALGORITHM, claim.time_s
    policy = read_policy(fields["policy"])
    check_policy(policy, fields, bucket, now_s)
    return VerifiedForm(identity, policy.size, algorithm, signed_at_s)


def _claim(fields: Mapping[str, str]) -> SignedCredentials:
    wrong = AuthorizationQueryParametersError
    timestamp, signature = fields["x-amz-date"], fields["x-amz-signature"]
    time_s = epoch_s(timestamp)
    if fields["x-amz-algorithm"] != ALGORITHM:
        raise wrong(f"x-amz-algorithm only supports {ALGORITHM}")
    if time_s is None:
        raise wrong("x-amz-date must be in the ISO8601 Long Format yyyyMMdd'T'HHmmss'Z'")
    if not SIGNATURE.fullmatch(signature):
        raise wrong("x-amz-signature must be 64 lower-case hex digits")
    access_key_id, scope = read_credential(fields["x-amz-credential"], timestamp, wrong)
    return SignedCredentials(access_key_id, scope, timestamp, time_s, (), signature, "", wrong)


def read_policy(encoded: str) -> FormPolicy:
    """Parse the policy field of a form, which is JSON in base64. Raise InvalidPolicyDocument if it is malformed."""
    try:
        document = parse_json(base64.b64decode("".join(encoded.split()), validate=True).decode())
    except ValueError as error:
        raise InvalidPolicyDocument(f"Invalid Policy: Invalid JSON, or not base64: {error}") from None
    if not isinstance(document, dict):
        raise InvalidPolicyDocument("Invalid Policy: the document must be an object")
    expiration, items = document.get("expiration"), document.get("conditions")
    if not isinstance(expiration, str) or not _EXPIRATION.fullmatch(expiration):
        raise InvalidPolicyDocument("Invalid Policy: 'expiration' must be a time such as 2030-01-01T12:00:00.000Z")
    if not isinstance(items, list) or len(items) > CONDITIONS_MAX:
        raise InvalidPolicyDocument(f"Invalid Policy: 'conditions' must be a list of at most {CONDITIONS_MAX}")
    try:
        expires_s = datetime.fromisoformat(expiration).timestamp()
    except ValueError:
        raise InvalidPolicyDocument("Invalid Policy: 'expiration' is not a valid date") from None
    conditions: list[FormCondition] = []
    size = SizeRange()
    for item in items:
        if isinstance(item, list) and item and str(item[0]).lower() == "content-length-range":
            size = size.within(_size_range(item))
        else:
            conditions += _conditions(item)
    return FormPolicy(expires_s, tuple(conditions), size)


def _conditions(item: object) -> list[FormCondition]:
    if isinstance(item, dict) and item and all(_is_scalar(value) for value in item.values()):
        return [FormCondition(Comparison.EQUAL, str(name).lower(), str(value)) for name, value in item.items()]
    match item:
        case [str(comparison), str(field), value] if field.startswith("$") and _is_scalar(value):
            for known in Comparison:
                if comparison.lower() == known.value:
                    return [FormCondition(known, field[1:].lower(), str(value))]
    raise InvalidPolicyDocument(
        'Invalid Policy: a condition must be {"name": "value"}, ["eq", "$name", "value"], '
        '["starts-with", "$name", "value"] or ["content-length-range", low, high]'
    )


def _size_range(item: list[object]) -> SizeRange:
    match item:
        case [_, int(low), int(high)] if 0 <= low <= high:
            return SizeRange(low, high)
    raise InvalidPolicyDocument("Invalid Policy: content-length-range must have two whole numbers, the smaller first")


def _is_scalar(value: object) -> bool:
    return isinstance(value, str) or (isinstance(value, int) and not isinstance(value, bool))


def check_policy(policy: FormPolicy, fields: Mapping[str, str], bucket: str, now_s: float) -> None:
    """Raise AccessDenied if a form's policy has expired, a condition fails, or a field has no condition.

    The policy itself, its signature, `awsaccesskeyid` and the `x-ignore-*` fields need no condition.
    """
    if now_s > policy.expires_s:
        raise AccessDenied("Invalid according to Policy: Policy expired.")
    values = {**fields, "bucket": bucket}
    for condition in dict.fromkeys(policy.conditions):  # A repeated condition would multiply the work.
        if not condition.holds(values.get(condition.field, "")):
            raise AccessDenied(f"Invalid according to Policy: Policy Condition failed: {condition}"[:1000])
    covered = _UNCONDITIONED | {condition.field for condition in policy.conditions}
    extra = sorted(name for name in values if name not in covered and not name.startswith(IGNORED_PREFIX))
    if extra:
        raise AccessDenied(f"Invalid according to Policy: Extra input fields: {', '.join(extra)}"[:1000])


class FormFile:
    """The file of a form, read like a body. Its size is known only at the end.

    `read` raises the errors of FormReader and of the connection's body, EntityTooLarge, and EntityTooSmall.
    """

    size_bytes: int | None = None

    def __init__(self, body: BodySource, reader: FormReader, begun: Sequence[bytes], allowed: SizeRange) -> None:
        self._body = body
        self._reader = reader
        self._pieces = [piece for piece in begun if piece]
        self._allowed = allowed
        self._seen_bytes = 0

    async def read(self) -> bytes:
        while not self._pieces:
            piece = await self._body.read()
            if not piece:
                self._reader.finish()
                self._allowed.check(self._seen_bytes, ended=True)
                return b""
            self._pieces = [piece for piece in self._reader.feed(piece) if piece]
        piece = self._pieces.pop(0)
        self._seen_bytes += len(piece)
        self._allowed.check(self._seen_bytes, ended=False)
        return piece


class FormUpload(msgspec.Struct, frozen=True):
    """A form whose fields have been read. `headers` are those of an equivalent PUT."""

    form: Form
    verified: Verified
    headers: dict[str, str]
    file: FormFile


async def begin(request: Request, verifier: Verifier, bucket: str, bytes_max: int, now_s: float) -> FormUpload:
    """Read a form upload up to the start of its file, verify its signature and policy, and return the upload.

    The file is left to be read from the result, and may have at most `bytes_max` bytes. The errors of `FormReader` and
    `verify_form` are passed on.

    Raises:
        InvalidArgument: A field cannot be turned into a header.
    """
    reader = FormReader(request.headers.get(b"content-type", b""))
    body = _Whole(request.body) if isinstance(request.body, bytes) else request.body
    begun: list[bytes] = []
    while reader.form is None:
        piece = await body.read()
        if not piece:
            reader.finish()
        begun = reader.feed(piece)
    verified = await verify_form(verifier, reader.form, bucket, now_s)
    kind = AuthKind.ANONYMOUS if verified.identity.anonymous else AuthKind.FORM
    return FormUpload(
        reader.form,
        Verified(verified.identity, kind, Payload(PayloadKind.UNSIGNED), verified.algorithm, verified.signed_at_s),
        _headers(request, reader.form.fields),
        FormFile(body, reader, begun, verified.size.within(SizeRange(0, bytes_max))),
    )


def _headers(request: Request, fields: Mapping[str, str]) -> dict[str, str]:
    headers = {name: value for name in _OF_REQUEST if (value := request.header(name.encode())) is not None}
    for name, value in fields.items():
        if name in _AS_HEADERS or (name.startswith("x-amz-") and not name.startswith(_NO_HEADERS)):
            if not _NAME.fullmatch(name):
                raise InvalidArgument("a field name is not a valid header name", ArgumentName=name[:80])
            headers[name] = metadata.header_text(value)
    if "acl" in fields:
        headers["x-amz-acl"] = metadata.header_text(fields["acl"])
    if "tagging" in fields:
        tags = check_tags(xml.read(fields["tagging"].encode(), Tagging).tags, OBJECT_TAGS_MAX)
        headers["x-amz-tagging"] = urlencode([(tag.key, tag.value) for tag in tags])
    return headers


class _Whole:
    """A complete body with the interface of one that is still arriving."""

    def __init__(self, body: bytes) -> None:
        self.size_bytes: int | None = len(body)
        self._body = body

    async def read(self) -> bytes:
        body, self._body = self._body, b""
        return body
