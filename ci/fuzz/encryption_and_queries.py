"""The fuzz targets for encryption, websites and S3 Select, with their seed inputs."""

import io
from contextlib import suppress
from itertools import islice
from typing import Final

from impl.api.s3.wire import rule_checks, sse, xml
from impl.api.s3.wire.requests import ServerSideEncryptionConfiguration
from impl.base.errors import BadSeal, KeyUnavailable
from impl.base.model import ENVELOPE
from impl.base.s3_errors import InvalidQuery
from impl.components.select.execution import run
from impl.components.select.query import SelectJob, SelectObjectContentRequest
from impl.config.storage import DEFAULT_KEY, EncryptionSettings
from impl.keys.master import configured
from impl.services.encryption import frames
from impl.services.encryption.envelope import Envelope, Method, envelope_of
from impl.services.encryption.service import key_name
from impl.services.rules.website import PageUrl, WebsiteConfiguration

_KEYS: Final = configured(EncryptionSettings(), "a secret")
_ENVELOPE: Final = Envelope(
    Method("AES256"), _KEYS.current[DEFAULT_KEY].seal(b"k", ""), (frames.SegmentRun(1, 2, 70_000),)
)
_QUERY: Final = (
    b"<SelectObjectContentRequest><Expression>SELECT * FROM S3Object</Expression><ExpressionType>SQL</ExpressionType>"
    b"<InputSerialization>%s</InputSerialization><OutputSerialization><CSV/></OutputSerialization>%s"
    b"</SelectObjectContentRequest>"
)
_OF_CSV: Final = _QUERY % (b"<CSV><FileHeaderInfo>USE</FileHeaderInfo></CSV>", b"<ScanRange><End>99</End></ScanRange>")

OF_ENCRYPTION: Final = (
    b"aws:kms\narn:aws:kms:r:1:key/name\neyJhIjoiYiJ9\ntrue",
    b"\n\n\n\nAES256\n" + b"A" * 43 + b"=\ncLyPS3KoaSFGi/joRB3OUQ==",
    dict(_ENVELOPE.attributes)[ENVELOPE].encode(),
    b"<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>aws:kms</SSEAlgorithm>"
    b"<KMSMasterKeyID>alias/a-key</KMSMasterKeyID></ApplyServerSideEncryptionByDefault>"
    b"<BucketKeyEnabled>true</BucketKeyEnabled></Rule></ServerSideEncryptionConfiguration>",
)
OF_WEBSITES: Final = (
    b"<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument><RoutingRules><RoutingRule>"
    b"<Condition><KeyPrefixEquals>docs/</KeyPrefixEquals></Condition><Redirect><HostName>example.org</HostName>"
    b"<ReplaceKeyPrefixWith>documents/</ReplaceKeyPrefixWith></Redirect></RoutingRule></RoutingRules>"
    b"</WebsiteConfiguration>\0docs/a page.html",
)
OF_QUERIES: Final = (
    _OF_CSV + b"\0a,b\n1,2\n",
    b'SELECT COUNT(*), SUM(CAST(s.a AS INT) % 2) FROM S3Object s WHERE _2 IN (1, 2) LIMIT 3\0a,b\n1,"2"\n',
    b"SELECT TRIM(a), SUBSTRING(b, 1, 2) c FROM S3Object WHERE a NOT LIKE '!%' ESCAPE '!' OR b IS NULL\0a,b\nx,y",
    b'SELECT r.*, CASE r.b[0] WHEN 1 THEN -1.5 END FROM S3Object[*].a[*] r\0{"a": [{"b": [1, null]}]}',
)


def encryption(fuzzed: bytes) -> None:
    """Fuzz the parsers of encryption settings, choosing the parser by the input's first character.

    Input that starts with `<` is a bucket's default encryption, and input that starts with `{` is an object's
    encryption envelope from an origin. Any other input holds the values of the SSE headers, one on each line.
    """
    text = fuzzed.decode("latin-1")
    if text.startswith("<"):
        rule = xml.read(fuzzed, ServerSideEncryptionConfiguration).as_rule()
        shown = xml.write(ServerSideEncryptionConfiguration.of(rule))
        assert xml.read(shown, ServerSideEncryptionConfiguration).as_rule() == rule
    elif text.startswith("{"):
        with suppress(BadSeal, KeyUnavailable):
            envelope = envelope_of(((ENVELOPE, text),))
            assert envelope is not None
            list(islice(frames.covering(envelope.layout, 1, envelope.size_bytes), 9))
            assert _KEYS.open(envelope.wrapped_key, "") == b"k"
    else:
        headers = {name: value for name, value in zip(sse.OF_WRITES, text.split("\n"), strict=False) if value}
        sse.customer_key(headers, sse.CUSTOMER)
        if (method := sse.method(headers, None)) is not None:
            assert not set(key_name(method.key_id)) & set("/.?#%"), "it becomes part of a URL of Vault"


def website(fuzzed: bytes) -> None:
    """Fuzz website redirects with an input of the form: XML configuration, NUL byte, object key.

    Any resulting redirect must be printable ASCII, because it becomes a header.
    """
    document, _, key = fuzzed.partition(b"\0")
    checked = rule_checks.website(xml.read(document, WebsiteConfiguration))
    if found := checked.redirect(PageUrl("http", "host", key.decode("latin-1")), None):
        assert found[1].isascii() and found[1].isprintable(), "it becomes a header"


def query(fuzzed: bytes) -> None:
    """Fuzz S3 Select with an input of the form: XML request or bare SQL, NUL byte, body of the queried object."""
    asked, _, body = fuzzed.partition(b"\0")
    usual = _QUERY % (b"<JSON/>", b"") if body.startswith(b"{") else _OF_CSV
    request = xml.read(asked if asked.startswith(b"<") else usual, SelectObjectContentRequest)
    if not asked.startswith(b"<"):
        request.expression = asked.decode("latin-1")
    if fault := run(SelectJob(request, len(body)), io.BytesIO(body))[0].error:
        raise InvalidQuery(fault)
