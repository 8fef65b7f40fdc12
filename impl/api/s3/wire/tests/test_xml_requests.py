"""XML requests: those of botocore are parsed correctly, and arbitrary input is parsed or refused, within limits."""

from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any
from xml.sax.saxutils import escape

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.access.acl import GROUPS, OWNER, PERMISSIONS, PUBLIC_READ, Acl, Grant, decode_acl, encode_acl
from impl.access.names import canonical_user_id
from impl.api.s3.operations import OPERATIONS
from impl.api.s3.tests.botocore_rig import XML_TEXT, serialised
from impl.api.s3.tests.rig import S3Rig, run
from impl.api.s3.wire import acls, requests, xml
from impl.api.s3.wire.checksums import Algorithm, checksum_of
from impl.api.s3.wire.metadata import check_tags
from impl.api.s3.wire.requests import CreateBucketConfiguration, Delete, DeleteTarget, Owner
from impl.base.s3_errors import (
    BadRequest,
    IllegalVersioningConfigurationException,
    InvalidPartOrder,
    InvalidRequest,
    InvalidTag,
    MalformedACLError,
    MalformedXML,
    MaxMessageLengthExceeded,
    NotImplementedByS3,
    S3Error,
)
from impl.services.rules.bucket import Bucket, CorsRule, Tag

REFUSED = next(each for each in OPERATIONS if each.name == "CreateBucket").inputs.refused_elements
READERS: list[Callable[[bytes], Any]] = [
    lambda body: xml.read(body, requests.CompleteMultipartUpload),
    lambda body: xml.read(body, Delete),
    lambda body: xml.read(body, requests.VersioningConfiguration),
    lambda body: check_tags(xml.read(body, requests.Tagging).tags, 10),
    lambda body: xml.read(body, requests.CORSConfiguration),
    lambda body: xml.read(body, CreateBucketConfiguration, REFUSED),
    lambda body: xml.read(body, requests.AccessControlPolicy),
]
RULE = "<CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod>%s</CORSRule>"
# botocore writes \r unescaped, which XML parsers read as \n
WRITTEN = XML_TEXT.map(lambda text: text.replace("\r", ""))
ETAGS = st.from_regex("[0-9a-f]{32}(-[0-9]+)?", fullmatch=True)
NAMES = st.text("aé1 +-=._:/@", min_size=1, max_size=20)


@given(
    st.sets(st.integers(1, 10_000), min_size=1, max_size=20), ETAGS, st.none() | st.sampled_from(Algorithm), st.data()
)
def test_parts_to_complete_are_read(
    numbers: set[int], etag: str, algorithm: Algorithm | None, data: st.DataObject
) -> None:
    checksum = checksum_of(algorithm, b"part") if algorithm else None
    checksums = {f"Checksum{algorithm}": checksum.value} if checksum else {}
    quoted = data.draw(st.booleans())
    parts = [{"PartNumber": n, "ETag": f'"{etag}"' if quoted else etag, **checksums} for n in sorted(numbers)]
    body = serialised("CompleteMultipartUpload", Bucket="b", Key="k", UploadId="u", MultipartUpload={"Parts": parts})
    expected = [(number, etag, checksum) for number in sorted(numbers)]
    assert [(each.number, each.etag, each.checksum) for each in READERS[0](body).parts] == expected


@given(
    st.lists(
        st.builds(
            DeleteTarget,
            key=WRITTEN.filter(bool),
            version_id=st.none() | NAMES.map(str.strip).filter(bool),
            etag=st.none() | ETAGS,
            size_bytes=st.none() | st.integers(0, 2**40),
            modified_at_s=st.none() | st.integers(0, 2**32),
        ),
        min_size=1,
        max_size=5,
    ),
    st.booleans(),
)
def test_the_targets_of_delete_objects_are_parsed(targets: list[DeleteTarget], quiet: bool) -> None:
    objects = []
    for target in targets:
        moment = None if target.modified_at_s is None else datetime.fromtimestamp(target.modified_at_s, UTC)
        members = {
            "VersionId": target.version_id,
            "ETag": target.etag,
            "Size": target.size_bytes,
            "LastModifiedTime": moment,
        }
        objects.append({"Key": target.key} | {name: value for name, value in members.items() if value is not None})
    body = serialised("DeleteObjects", Bucket="b", Delete={"Objects": objects, "Quiet": quiet})
    assert READERS[1](body) == Delete(tuple(targets), quiet)


@given(st.dictionaries(NAMES, NAMES | st.just(""), max_size=10))
def test_tags_are_read(tags: dict[str, str]) -> None:
    tag_set = [{"Key": key, "Value": value} for key, value in tags.items()]
    body = serialised("PutObjectTagging", Bucket="b", Key="k", Tagging={"TagSet": tag_set})
    assert READERS[3](body) == tuple(Tag(key, value) for key, value in tags.items())


WORDS = st.lists(st.text("abc*-./:", min_size=1, max_size=9), min_size=1, max_size=3).map(tuple)
CORS_RULES = st.lists(
    st.builds(
        CorsRule,
        allowed_origins=WORDS,
        allowed_methods=WORDS,
        allowed_headers=WORDS | st.just(()),
        expose_headers=WORDS | st.just(()),
        max_age_s=st.none() | st.integers(0, 2**31),
        id=st.none() | WRITTEN,
    ),
    min_size=1,
    max_size=4,
)


@given(CORS_RULES)
def test_cors_rules_are_read(rules: list[CorsRule]) -> None:
    sent = []
    for rule in rules:
        members: dict[str, Any] = {
            "ID": rule.id,
            "AllowedOrigins": rule.allowed_origins,
            "AllowedMethods": rule.allowed_methods,
            "AllowedHeaders": rule.allowed_headers or None,
            "ExposeHeaders": rule.expose_headers or None,
            "MaxAgeSeconds": rule.max_age_s,
        }
        sent.append({name: value for name, value in members.items() if value is not None})
    body = serialised("PutBucketCors", Bucket="b", CORSConfiguration={"CORSRules": sent})
    assert READERS[4](body).rules == tuple(rules)
    assert READERS[4](xml.write(requests.CORSConfiguration(tuple(rules)))).rules == tuple(rules)


def test_a_bucket_needs_no_configuration_but_versioning_needs_a_status() -> None:
    async def steps(rig: S3Rig) -> None:
        assert (await rig.request("PUT", "/other", body=b" \n")).status == 200
        refused = await rig.request("PUT", "/other", "versioning", b"<VersioningConfiguration/>")
        assert refused.error == IllegalVersioningConfigurationException.code

    run(steps)


MINE = Bucket("b", 0, "me", "us-east-1")
ME, YOU = map(canonical_user_id, ("me", "you"))


@given(st.lists(st.builds(Grant, st.sampled_from([OWNER, YOU, *GROUPS]), st.sampled_from(PERMISSIONS)), unique=True))
def test_an_acl_survives_xml_and_storage(grants: list[Grant]) -> None:
    acl = Acl(tuple(grants))
    assert set(acls.requested({}, xml.write(acls.policy_of(Owner(ME, "Me"), acl)), MINE).grants) == set(grants)
    assert decode_acl(encode_acl(acl)) == acl


def test_grants_equivalent_to_public_read_are_recognised_in_any_order() -> None:
    headers = {"x-amz-grant-read": f'uri="{GROUPS[0]}"', "x-amz-grant-full-control": f'id="{ME}"'}
    assert acls.requested(headers, b"", MINE) == PUBLIC_READ


@pytest.mark.parametrize(
    "owner, grantee, permission, code",
    [
        (YOU, {"Type": "CanonicalUser", "ID": YOU}, "READ", "AccessDenied"),
        (ME, {"Type": "CanonicalUser", "ID": "you"}, "READ", "InvalidArgument"),
        (ME, {"Type": "Group", "URI": "http://example.com/"}, "READ", "InvalidArgument"),
        (ME, {"Type": "CanonicalUser", "ID": YOU}, "EXECUTE", "MalformedACLError"),
        (ME, {"Type": "AmazonCustomerByEmail", "EmailAddress": "a@b.c"}, "READ", "UnresolvableGrantByEmailAddress"),
    ],
)
def test_an_acl_that_cannot_be_kept_is_refused(owner: str, grantee: dict[str, str], permission: str, code: str) -> None:
    policy = {"Owner": {"ID": owner}, "Grants": [{"Grantee": grantee, "Permission": permission}]}
    with pytest.raises(S3Error) as refused:
        acls.requested({}, serialised("PutBucketAcl", Bucket="b", AccessControlPolicy=policy), MINE)
    assert refused.value.code == code


PART = "<Part><PartNumber>%s</PartNumber><ETag>e</ETag></Part>"
BOMB = '<!DOCTYPE d [<!ENTITY a "aaaa"><!ENTITY b "&a;&a;&a;&a;">]><Delete><Object><Key>&b;</Key></Object></Delete>'
TAG_SET = "<Tagging><TagSet>%s</TagSet></Tagging>"


def tag(key: str, value: str = "v") -> str:
    return f"<Tag><Key>{escape(key)}</Key><Value>{escape(value)}</Value></Tag>"


@pytest.mark.parametrize(
    "read, text, error",
    [
        (0, "", MalformedXML),
        (0, "<CompleteMultipartUpload/>", MalformedXML),
        (0, "<Delete/>", MalformedXML),
        (0, f"<CompleteMultipartUpload>{PART % 2}{PART % 1}</CompleteMultipartUpload>", InvalidPartOrder),
        (0, f"<CompleteMultipartUpload>{PART % 2}{PART % 2}</CompleteMultipartUpload>", InvalidPartOrder),
        (0, f"<CompleteMultipartUpload>{PART % 0}</CompleteMultipartUpload>", MalformedXML),
        (0, f"<CompleteMultipartUpload>{PART % 10001}</CompleteMultipartUpload>", MalformedXML),
        (0, f"<CompleteMultipartUpload>{PART % '1.5'}</CompleteMultipartUpload>", MalformedXML),
        (0, f"<CompleteMultipartUpload>{PART % '<b/>'}</CompleteMultipartUpload>", MalformedXML),
        (0, f"<CompleteMultipartUpload>x{PART % 1}</CompleteMultipartUpload>", MalformedXML),
        (0, "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber></Part></CompleteMultipartUpload>", MalformedXML),
        (
            0,
            "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>e</ETag><ChecksumMD4>eA==</ChecksumMD4>"
            "</Part></CompleteMultipartUpload>",
            MalformedXML,
        ),
        (
            0,
            "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>e</ETag><ChecksumCRC32>AAAA</ChecksumCRC32>"
            "</Part></CompleteMultipartUpload>",
            InvalidRequest,
        ),
        (
            0,
            "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>e</ETag><ChecksumCRC32>AAAAAA==</ChecksumCRC32>"
            "<ChecksumCRC32C>AAAAAA==</ChecksumCRC32C></Part></CompleteMultipartUpload>",
            MalformedXML,
        ),
        (1, BOMB, MalformedXML),
        (1, '<!DOCTYPE d SYSTEM "file:///etc/passwd"><Delete/>', MalformedXML),
        (1, "<Delete><Object><Key>a</Key></Object>", MalformedXML),
        (1, "<Delete><Object><Key></Key></Object></Delete>", MalformedXML),
        (1, "<Delete><Object><Key>a</Key><Key>b</Key></Object></Delete>", MalformedXML),
        (1, "<Delete><Object><Key>a</Key><If>b</If></Object></Delete>", MalformedXML),
        (1, "<Delete><Object><Key>&#1;</Key></Object></Delete>", MalformedXML),
        (1, "<Delete><Object><Key>a</Key></Object><Quiet>perhaps</Quiet></Delete>", MalformedXML),
        (1, f"<Delete>{'<Object><Key>a</Key></Object>' * 1001}</Delete>", MalformedXML),
        (1, "<Delete><Object><Key>a</Key><LastModifiedTime>9</LastModifiedTime></Object></Delete>", MalformedXML),
        (2, "<VersioningConfiguration><Status>On</Status></VersioningConfiguration>", MalformedXML),
        (2, "<VersioningConfiguration><MfaDelete>Enabled</MfaDelete></VersioningConfiguration>", NotImplementedByS3),
        (3, "<Tagging/>", MalformedXML),
        (3, TAG_SET % "<Tag><Key>a</Key></Tag>", MalformedXML),
        (3, TAG_SET % (tag("a") + tag("a")), InvalidTag),
        (3, TAG_SET % tag("aws:a"), InvalidTag),
        (3, TAG_SET % tag(""), InvalidTag),
        (3, TAG_SET % tag("a" * 129), InvalidTag),
        (3, TAG_SET % tag("a", "v" * 257), InvalidTag),
        (3, TAG_SET % tag("a<"), InvalidTag),
        (3, TAG_SET % tag("a", "v;"), InvalidTag),
        (3, TAG_SET % "".join(tag(str(place)) for place in range(11)), BadRequest),
        (4, "<CORSConfiguration/>", MalformedXML),
        (4, f"<CORSConfiguration>{RULE % '' * 101}</CORSConfiguration>", MalformedXML),
        (
            4,
            f"<CORSConfiguration>{RULE % '<MaxAgeSeconds>-1</MaxAgeSeconds>'}</CORSConfiguration>",
            MalformedXML,
        ),
        (5, "<CreateBucketConfiguration><Bucket/></CreateBucketConfiguration>", NotImplementedByS3),
        (5, "<Create/>", MalformedXML),
        (6, "<AccessControlPolicy/>", MalformedACLError),
        (6, "<AccessControlPolicy", MalformedACLError),
    ],
)
def test_an_invalid_request_document_is_refused(read: int, text: str, error: type[S3Error]) -> None:
    with pytest.raises(error):
        READERS[read](text.encode())


@pytest.mark.parametrize("read", READERS)
def test_more_elements_than_make_sense_are_not_built(read: Callable[[bytes], Any]) -> None:
    with pytest.raises((MalformedXML, MalformedACLError)) as refused:
        read(b"<a>" + b"<b>" * {0: 170_000, 1: 20_000}.get(READERS.index(read), 10_000))
    assert "elements" in str(refused.value)


@pytest.mark.parametrize("count", [5, 170_000])
def test_attributes_that_no_document_of_s3_has_are_refused(count: int) -> None:
    tag = " ".join(["Object", *(f'a{number}=">"' for number in range(count))])
    with pytest.raises(MalformedXML, match=r"attributes|a tag of more than"):
        READERS[1](f"<Delete><{tag}><Key>k</Key></Object></Delete>".encode())


@pytest.mark.parametrize("read", READERS)
def test_an_oversized_document_is_refused_before_it_is_parsed(read: Callable[[bytes], Any]) -> None:
    with pytest.raises(MaxMessageLengthExceeded):
        read(b"<a>" + b" " * requests.BYTES_MAX + b"</a>")


def test_a_body_is_unicode_whatever_encoding_it_declares() -> None:
    text = "<Delete><Object><Key>é</Key></Object></Delete>"
    claim = '<?xml version="1.0" encoding="ISO-8859-1"?>'
    assert READERS[1]((claim + text).encode()).objects[0].key == "é"
    for refused in ((claim + text).encode("latin-1"), text.encode("cp037")):
        with pytest.raises(MalformedXML):
            READERS[1](refused)


def test_namespaces_comments_and_white_space_around_elements_do_not_matter() -> None:
    body = (
        b'<a:Delete xmlns:a="http://doc.s3.amazonaws.com/2006-03-01">\n <!-- two --> <a:Object>\n'
        b"  <a:Key> a<!-- b -->c </a:Key><a:VersionId> v </a:VersionId></a:Object>\n</a:Delete>"
    )
    assert READERS[1](body) == Delete((DeleteTarget(" ac ", "v"),))


VALID = [
    f"<CompleteMultipartUpload>{PART % 1}{PART % 2}</CompleteMultipartUpload>",
    "<Delete><Quiet>true</Quiet><Object><Key>a</Key><VersionId>v</VersionId></Object></Delete>",
    "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>",
    TAG_SET % tag("a"),
    f"<CORSConfiguration>{RULE % ''}</CORSConfiguration>",
    "<CreateBucketConfiguration><LocationConstraint>x</LocationConstraint></CreateBucketConfiguration>",
    xml.write(acls.policy_of(Owner("me"), PUBLIC_READ)).decode(),
]
PIECES = st.sampled_from(
    ["<", ">", "/", "&", ";", "&#0;", "<Key>", "</Key>", "<!--", "]]>", "<![CDATA[", "\x00", "é", "9"]
)


@given(st.sampled_from(VALID), st.lists(st.tuples(st.integers(0, 400), st.integers(0, 30), PIECES), max_size=4))
def test_any_document_is_read_or_refused(text: str, edits: list[tuple[int, int, str]]) -> None:
    for at, cut, piece in edits:
        text = text[:at] + piece + text[at + cut :]
    for read in READERS:
        try:
            read(text.encode())
        except S3Error as refused:
            assert refused.status in (400, 501)


@given(st.binary(max_size=100))
def test_any_bytes_are_read_or_refused(body: bytes) -> None:
    for read in READERS:
        try:
            read(body)
        except S3Error as refused:
            assert refused.status in (400, 501)
