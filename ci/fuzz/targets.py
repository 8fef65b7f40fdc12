"""The fuzz targets. Each accepts any bytes, passes them to one of our parsers, and raises only if there is a bug.

A parser may refuse its input with an error that clients get as a status below 500 (or 501). Anything else is a crash.
"""

import json
from collections.abc import Callable, Iterator, Sequence
from typing import Final
from unittest.mock import patch

import msgspec

from ci.fuzz import encryption_and_queries, origins, rules, shards, storage
from impl.access import policy
from impl.access.auth import Payload, PayloadKind
from impl.access.iam.account import Account
from impl.access.iam.records import User
from impl.access.policy import AccessRequest
from impl.access.policy_conditions import ConnectionProperties, RequestProperties, context
from impl.access.tests import policies
from impl.access.tests.auth_rig import KEY, NOW_S, SECRET, Sent, at_once, joined, presign, sign_in_header, verifier
from impl.api.http import conditions
from impl.api.iam import operations as iam
from impl.api.iam.call import IamCall
from impl.api.iam.tests.rig import OWNER, PROPERTIES, trusting
from impl.api.iam.wire import Parameters, as_json, as_xml
from impl.api.s3 import cors, listing
from impl.api.s3.call import bare_names, query_arguments
from impl.api.s3.wire import error_responses, metadata, requests, xml
from impl.api.s3.wire.checksums import declared_by, of_new_upload
from impl.api.s3.wire.chunked import decoder_for
from impl.api.s3.wire.forms import FormReader, check_policy, read_policy, verify_form
from impl.api.s3.wire.names import copy_source, target
from impl.api.s3.wire.tests.test_chunked import CHAIN, encode
from impl.api.s3.wire.tests.test_forms_policy import signed
from impl.base.environment import RealRandom
from impl.base.errors import AmberioError
from impl.base.model import Head
from impl.origin.shared.events.notifications import changed_keys
from impl.origin.tests import events

PIECE_BYTES: Final = 7
"""The size of the pieces in which bodies are fed, small enough that a piece can end in any state of a parser."""
DOMAINS: Final = ("s3.example.org", "example.org")
_VERIFIER: Final = verifier(simple_keys=True)
_CHUNKED: Final = [Payload(kind, chain=CHAIN if kind.signed_chunks else None) for kind in PayloadKind if kind.chunked]
_HEAD: Final = Head(1, False, "etag", 1000, "", 1_369_353_600_000, b"", (), ())


class FuzzTarget(msgspec.Struct, frozen=True):
    """A parser to fuzz, wrapped in the function `read`, with the example inputs that the fuzzer mutates."""

    name: str
    read: Callable[[bytes], None]
    seeds: tuple[bytes, ...]

    def __call__(self, fuzzed: bytes) -> bool:
        """Feed one input to the parser, and return true if it is accepted or false if it is properly refused.

        A proper refusal is an error that a client would get as status 4xx, 304 or 501. Any other exception indicates a
        bug, and propagates.
        """
        try:
            self.read(fuzzed)
        except AmberioError as error:
            response = error_responses.describe(error)
            if 400 <= response.status < 500 or response.status in (304, 501):
                error_responses.error_xml(error, "/", "id")
                return False
            raise
        return True


# -- requests as text: a line with method, path and query, then headers; the bytes of header values are kept


def _as_text(sent: Sent) -> bytes:
    line = f"{sent.method} {sent.path}?{sent.query}".encode("latin-1")
    return b"\n".join([line, *(name + b": " + value for name, value in sent.headers.items())])


def _as_sent(fuzzed: bytes) -> Sent:
    line, *lines = fuzzed.split(b"\n")
    method, _, url = line.decode("latin-1").partition(" ")
    path, _, query = url.partition("?")
    pairs = (line.decode("latin-1").partition(":") for line in lines)
    return Sent(method, path, query, joined((name.strip(), value) for name, _, value in pairs))


def _signed_headers(fuzzed: bytes) -> None:
    sent = _as_sent(fuzzed)
    verified = sent.verified(by=_VERIFIER)
    texts = {name.decode("latin-1"): value.decode("latin-1") for name, value in sent.headers.items()}
    declared_by(texts)
    of_new_upload(texts)
    metadata.of_request(texts)
    if verified.payload.kind.chunked:
        decoder_for(verified.payload, sent.headers)


def _presigned(fuzzed: bytes) -> None:
    _as_sent(b"GET /bucket/key?" + fuzzed + b"\nhost: node.example:8080").verified(by=_VERIFIER)


def _chunked(fuzzed: bytes) -> None:
    """Fuzz the aws-chunked decoder, and assert that an accepted body has its declared size.

    The input has a byte that selects how chunks are signed, a line with the decoded length, a line with the trailer's
    name, and the body.
    """
    payload = _CHUNKED[fuzzed[0] % len(_CHUNKED)] if fuzzed else _CHUNKED[0]
    size, _, rest = fuzzed[1:].partition(b"\n")
    trailer, _, body = rest.partition(b"\n")
    decoder = decoder_for(payload, {b"x-amz-decoded-content-length": size, b"x-amz-trailer": trailer})
    with patch("impl.api.s3.wire.chunked.CHUNK_BYTES_MIN", 4):  # No input has space for a chunk of the real minimum.
        decoded_bytes = sum(len(decoder.feed(piece)) for piece in _pieces(body))
    decoder.finish()
    assert decoded_bytes == decoder.size_bytes, "what was decoded is not what was announced"


def _pieces(body: bytes) -> Iterator[bytes]:
    return (body[at : at + PIECE_BYTES] for at in range(0, len(body), PIECE_BYTES))


_DOCUMENTS: Final[Sequence[Callable[[bytes], object]]] = (
    lambda body: xml.read(body, requests.CompleteMultipartUpload),
    lambda body: xml.read(body, requests.Delete),
    lambda body: xml.read(body, requests.VersioningConfiguration),
    lambda body: metadata.check_tags(xml.read(body, requests.Tagging).tags, 10),
    lambda body: cors.check_rules(xml.read(body, requests.CORSConfiguration).rules),
    lambda body: xml.read(body, requests.CreateBucketConfiguration),
    lambda body: xml.read(body, requests.AccessControlPolicy),
)


def _xml(fuzzed: bytes) -> None:
    """Fuzz the XML parsers of S3 requests. The first byte selects the kind of document, and the rest is its text."""
    _DOCUMENTS[fuzzed[0] % len(_DOCUMENTS) if fuzzed else 0](fuzzed[1:])


_OF_QUERIES: Final[Sequence[Callable[[list[str]], object]]] = (
    lambda lines: target(lines[0], lines[1], DOMAINS),
    lambda lines: _arguments(lines[0]),
    lambda lines: copy_source(lines[0]),
    lambda lines: _range(lines[0]),
    lambda lines: conditions.evaluate_read(_HEAD, lines[0], lines[1], lines[2], lines[3]),
    lambda lines: conditions.write_condition(lines[0], lines[1], lines[2]),
    lambda lines: conditions.range_applies(_HEAD, lines[0]),
    lambda lines: metadata.tags_of_header(lines[0]),
)


def _query(fuzzed: bytes) -> None:
    """Fuzz the parsers of hosts and paths, query strings, copy sources, ranges, conditions and tags.

    The first byte selects a parser in `_OF_QUERIES`, and the following lines are its arguments.
    """
    lines = [line.decode("latin-1") for line in fuzzed[1:].split(b"\n")]
    _OF_QUERIES[fuzzed[0] % len(_OF_QUERIES) if fuzzed else 0]([*lines, "", "", "", ""])


def _arguments(query: str) -> None:
    arguments = query_arguments(query)
    bare_names(query)
    listing.max_entries("max-keys", arguments.get("max-keys"))
    listing.is_url_encoded(arguments.get("encoding-type"))
    if "continuation-token" in arguments:
        listing.decode_token(arguments["continuation-token"])


def _range(header: str) -> None:
    for size_bytes in (0, 1, 1000):
        found = conditions.byte_range(header, size_bytes)
        if found is not None and found != "unsatisfiable":
            assert 0 <= found[0] < found[1] <= size_bytes, f"{found} is not in {size_bytes} bytes"


def _form(fuzzed: bytes) -> None:
    """Fuzz the parsing and verification of POST forms. The first line is the content type, and the rest the body."""
    kind, _, body = fuzzed.partition(b"\n")
    reader = FormReader(kind)
    for piece in _pieces(body):
        reader.feed(piece)
    reader.finish()
    form = reader.form
    assert form is not None, "a form that ended has a file"
    if "policy" in form.fields:
        check_policy(read_policy(form.fields["policy"]), form.fields, "bucket", NOW_S)
    at_once(verify_form(_VERIFIER, form, "bucket", NOW_S))


_CONTEXT: Final = context(
    "s3:GetObject", RequestProperties(int(NOW_S) * 1000, None, ConnectionProperties("192.0.2.1", True)), {}, ""
)


def _policy(fuzzed: bytes) -> None:
    read = policy.parse(fuzzed, "bucket")
    assert read.is_public in (True, False)
    for action, resource in (("s3:GetObject", "arn:aws:s3:::bucket/k"), ("s3:ListBucket", "arn:aws:s3:::bucket")):
        for names in (frozenset(), frozenset({KEY, "arn:aws:iam:::user/alice"})):
            request = AccessRequest(action, resource, names, _CONTEXT)
            read.decide(request)


def _iam_call(fuzzed: bytes) -> None:
    parameters = Parameters.parse("", fuzzed)
    name = parameters.text("Action")
    account = Account(OWNER.name, {"user/ann": User(name="ann")})
    call = IamCall(f"iam:{name}", OWNER, PROPERTIES, parameters, account, RealRandom())
    result = iam.perform(iam.ACTIONS.get(name, iam.ACTIONS["GetUser"]), call) or {}
    assert as_xml("iam", name, result) and as_json(result) and msgspec.json.encode(call.changes)


# -- what to begin with


def _of_headers() -> tuple[bytes, ...]:
    chunked = [("x-amz-content-sha256", "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"), ("x-amz-decoded-content-length", "5")]
    plain = Sent("GET", "/b/k", "", {b"host": b"h", b"x-access-key": KEY.encode(), b"x-secret-key": SECRET.encode()})
    return tuple(
        map(
            _as_text,
            (
                sign_in_header(),
                sign_in_header("PUT", "/bucket/a%20b+c", [("partNumber", "1"), ("uploadId", "u")], body=b"body"),
                sign_in_header("PUT", headers=chunked),
                sign_in_header("PUT", headers=[("x-amz-meta-a", "1"), ("x-amz-checksum-crc32", "AAAAAA==")]),
                sign_in_header("PUT", headers=[("x-amz-trailer", "x-amz-checksum-crc32c"), ("content-md5", "x")]),
                sign_in_header("POST", headers=[("x-amz-tagging", "a=b&c=d"), ("x-amz-checksum-algorithm", "SHA256")]),
                presign(),
                plain,
                Sent("GET", "/", "", {b"host": b"h", b"authorization": b"AWS AKIA:c2ln"}),
            ),
        )
    )


def _of_chunks() -> tuple[bytes, ...]:
    unsigned = b"5\r\nhello\r\n3\r\nabc\r\n0\r\n"
    forged = b"5;chunk-signature=" + b"a" * 64 + b"\r\nhello\r\n0;chunk-signature=" + b"b" * 64 + b"\r\n\r\n"
    seeds = [
        b"8\n\n" + unsigned + b"\r\n",
        b"8\nx-amz-checksum-crc32\n" + unsigned + b"x-amz-checksum-crc32:AAAAAA==\n\r\n\r\n",
        b"5\n\n" + forged,
        b"0\n\n0\r\n\r\n",
    ]
    right = []
    for kind, payload in enumerate(_CHUNKED):
        name = "" if payload.kind is PayloadKind.SIGNED_CHUNKS else "x-amz-checksum-crc32"
        body = encode([b"hello", b"abc"], {name: "AAAAAA=="} if name else {}, payload)
        right.append(bytes([kind]) + f"8\n{name}\n".encode() + body)
    return (*right, *(bytes([kind]) + seed for kind in range(len(_CHUNKED)) for seed in seeds))


_XML: Final = (
    b'<CompleteMultipartUpload xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><Part><PartNumber>1</PartNumber>'
    b"<ETag>&quot;0123456789abcdef0123456789abcdef&quot;</ETag><ChecksumCRC32>AAAAAA==</ChecksumCRC32></Part><Part>"
    b"<PartNumber>2</PartNumber><ETag>x</ETag></Part></CompleteMultipartUpload>",
    b"<Delete><Quiet>true</Quiet><Object><Key>a&#x2F;b</Key><VersionId>null</VersionId><ETag>e</ETag><Size>1</Size>"
    b"<LastModifiedTime>2024-01-01T00:00:00Z</LastModifiedTime></Object></Delete>",
    b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>",
    b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>",
    b"<CORSConfiguration><CORSRule><ID>i</ID><AllowedOrigin>http://*.example.org</AllowedOrigin><AllowedMethod>GET"
    b"</AllowedMethod><AllowedHeader>*</AllowedHeader><MaxAgeSeconds>5</MaxAgeSeconds><ExposeHeader>ETag"
    b"</ExposeHeader></CORSRule></CORSConfiguration>",
    b"<CreateBucketConfiguration><LocationConstraint>eu</LocationConstraint></CreateBucketConfiguration>",
    b'<?xml version="1.0" encoding="UTF-8"?><AccessControlPolicy><Owner><ID>o</ID></Owner><AccessControlList><Grant>'
    b'<Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="CanonicalUser"><ID>o</ID></Grantee>'
    b"<Permission>FULL_CONTROL</Permission></Grant></AccessControlList></AccessControlPolicy>",
)
_BOMB: Final = b'<!DOCTYPE a [<!ENTITY b "c"><!ENTITY d "&b;&b;">]><Delete>&d;</Delete>'

_QUERIES: Final = (
    b"\0bucket.s3.example.org:80\n/a%2Fb//c+d",
    b"\x00127.0.0.1\n/bucket/",
    b"\1list-type=2&max-keys=10&prefix=a%20b&uploads",
    b"\1versions&encoding-type=url&continuation-token=" + listing.encode_token("a/b").encode(),
    b"\2/bucket/k%20?versionId=null",
    b"\3bytes=0-9",
    b"\3bytes=-5",
    b"\3bytes=5-",
    b'\4"etag"\nW/"a", "b"\nThu, 01 Jan 2026 00:00:00 GMT\nSunday, 06-Nov-94 08:49:37 GMT',
    b'\5"etag"\n\n',
    b"\5\n*\n",
    b"\5\n\n7",
    b"\6Sun Nov  6 08:49:37 1994",
    b'\6"etag"',
    b"\7a=b&c=%C3%BC",
)


def _of_forms() -> tuple[bytes, ...]:
    given = {"key": "a/${filename}", "a": "1", "acl": "private"}
    allowed = [{"bucket": "bucket"}, ["starts-with", "$key", ""], ["content-length-range", 0, 10], ["eq", "$a", "1"]]
    file = (
        '--B\r\nContent-Disposition: form-data; name="file"; filename="f"\r\nContent-Type: text/plain\r\n\r\nbody\r\n'
    )
    seeds = []
    for fields in (signed(given, [*allowed, {"acl": "private"}]), given):
        parts = [
            f'--B\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n' for name, value in fields.items()
        ]
        seeds.append("".join(["multipart/form-data; boundary=B\n", *parts, file, "--B--\r\n"]).encode())
    return tuple(seeds)


def _of_policies() -> tuple[bytes, ...]:
    statements: list[dict[str, object]] = [
        {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::bucket/*"},
        {
            "Sid": "s", "Effect": "Deny", "NotPrincipal": {"AWS": [KEY]}, "NotAction": ["s3:Get*", "s3:List?ucket"],
            "Resource": ["arn:aws:s3:::bucket", "arn:aws:s3:::bucket/a*"],
            "Condition": {
                "IpAddress": {"aws:SourceIp": ["192.0.2.0/24", "2001:db8::/32"]}, "Bool": {"aws:SecureTransport": True},
                "DateLessThan": {"aws:CurrentTime": "2030-01-01T00:00:00Z"}, "StringLike": {"s3:prefix": ["a*"]},
                "NumericLessThanIfExists": {"s3:max-keys": 10}, "Null": {"aws:username": "false"},
            },
        },
    ]  # fmt: skip
    one = {"Version": "2012-10-17", "Id": "i", "Statement": statements}
    return tuple(json.dumps(document).encode() for document in (one, {"Statement": statements[0]}))


def _of_iam_calls() -> tuple[bytes, ...]:
    like = {"ForAnyValue:StringLike": {"aws:TagKeys": "${aws:username, 'a'}${*}?"}}
    text = policies.document(policies.allow("s3:*", ["*", "arn:aws:s3:::${aws:userid}/*"], Condition=like))
    entry = "ContextEntries.member.1"
    calls = (
        "Action=CreateUser&UserName=bob&Path=/a/&Tags.member.1.Key=a&Tags.member.1.Value=%C3%BC",
        "Action=ListPolicies&MaxItems=2&Marker=a&Scope=AWS",
        f"Action=CreateRole&RoleName=r&MaxSessionDuration=3600&AssumeRolePolicyDocument={trusting('*')}",
        f"Action=PutUserPolicy&UserName=ann&PolicyName=p&PolicyDocument={text}",
        f"Action=SimulateCustomPolicy&PolicyInputList.member.1={text}&ActionNames.member.1=s3:GetObject"
        f"&{entry}.ContextKeyName=aws:TagKeys&{entry}.ContextKeyValues.member.1=a*b",
    )
    return tuple(call.encode() for call in calls)


def _origin_event(fuzzed: bytes) -> None:
    assert all(0 < len(key.encode()) <= 1024 for key in changed_keys(fuzzed, events.LOCATION))


TARGETS: Final = (
    FuzzTarget("sigv4-headers", _signed_headers, _of_headers()),
    FuzzTarget("sigv4-presigned", _presigned, (presign().query.encode(), presign(expires_s=604800).query.encode())),
    FuzzTarget("aws-chunked", _chunked, _of_chunks()),
    FuzzTarget("xml", _xml, tuple(bytes([at]) + body for at, body in enumerate((*_XML, _BOMB)))),
    FuzzTarget("query", _query, _QUERIES),
    FuzzTarget("rules", rules.read, rules.SEEDS),
    FuzzTarget("form", _form, _of_forms()),
    FuzzTarget("encryption", encryption_and_queries.encryption, encryption_and_queries.OF_ENCRYPTION),
    FuzzTarget("website", encryption_and_queries.website, encryption_and_queries.OF_WEBSITES),
    FuzzTarget("select", encryption_and_queries.query, encryption_and_queries.OF_QUERIES),
    FuzzTarget("shards", shards.decode, shards.SEEDS),
    FuzzTarget("policy", _policy, _of_policies()),
    FuzzTarget("iam", _iam_call, _of_iam_calls()),
    FuzzTarget("origin-events", _origin_event, tuple(events.FORMATS.values())),
    FuzzTarget("origin-responses", origins.response, origins.OF_RESPONSES),
    FuzzTarget("index", origins.index, origins.OF_INDEX),
    FuzzTarget("storage", storage.run, storage.SEEDS),
)
