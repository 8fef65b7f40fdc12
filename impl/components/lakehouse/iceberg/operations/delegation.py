"""Hands out access to one directory: as temporary credentials, or as the signature of one request.

Both are sessions of STS whose policy names only that directory, so S3 itself enforces the limit, also on what a
request names in its headers or body. A session of the storage key is also bound to its caller (catalog/loans.py).
"""

import re
from datetime import UTC, datetime
from typing import Final, Literal
from urllib.parse import parse_qs, unquote_plus

import msgspec

from impl.access.auth.payload import UNSIGNED
from impl.access.auth.signing import (
    ALGORITHM,
    Scope,
    canonical_pairs,
    canonical_path,
    canonical_request,
    sign,
    signing_key,
    string_to_sign,
)
from impl.access.iam.sessions import Temporary
from impl.access.names import resource_of
from impl.api.s3.wire.names import copy_source
from impl.base.text_limits import split_url
from impl.components.lakehouse.catalog.entries import is_within
from impl.components.lakehouse.catalog.errors import Forbidden
from impl.components.lakehouse.catalog.files import SCHEME, Files, key_of
from impl.components.lakehouse.catalog.formats.tables import Json, refusing
from impl.components.lakehouse.catalog.loans import terms_of
from impl.components.lakehouse.catalog.resources import Resource

LIFETIME_S: Final = 3600
NO_STORE: Final = ("Cache-Control", "no-store")
REMOTE_SIGNING: Final = {
    "s3.remote-signing-enabled": "true",
    "s3.signer": "S3V4RestSigner",
    "py-io-impl": "pyiceberg.io.fsspec.FsspecFileIO",
}
_WRITING: Final = ("s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload", "s3:ListMultipartUploadParts")
_ACTIONS: Final = {"GET": "s3:GetObject", "HEAD": "s3:GetObject", "DELETE": "s3:DeleteObject"}
_SOURCE: Final = "x-amz-copy-source"
_AMZ_HEADER: Final = re.compile(r"x-amz-[^\s:;]*")
_LITERAL: Final = str.maketrans({character: f"${{{character}}}" for character in "*?$"})


class Unsigned(msgspec.Struct, frozen=True):
    """An S3 request, with a path-style URL, that a client asks the catalog to sign."""

    method: Literal["GET", "HEAD", "PUT", "POST", "DELETE"]
    uri: str
    headers: dict[str, list[str]] = {}

    @property
    def amz_headers(self) -> dict[str, str]:
        """The request's `x-amz-*` headers in the canonical form of SigV4, with lower-case names and joined values."""
        given = {name.lower(): " ".join(",".join(values).split()) for name, values in self.headers.items()}
        return {name: value for name, value in given.items() if _AMZ_HEADER.fullmatch(name)}

    @property
    def location(self) -> str:
        """The s3:// URL of the request's object, or of the prefix that it lists. Raises CatalogError for a bad URI."""
        with refusing("Cannot sign the request"):
            url = split_url(self.uri)
            bucket, _, key = unquote_plus(url.path, errors="strict").removeprefix("/").partition("/")
            return f"{SCHEME}{bucket}/{key or parse_qs(url.query, errors='strict').get('prefix', [''])[0]}"


async def vended(table: Resource, files: Files) -> dict[str, str]:
    """Issue temporary S3 credentials for a table's directory, and return them as Iceberg client properties.

    The result is empty if `files` has an anonymous identity, because there is no key to derive credentials from.
    """
    if files.identity.anonymous:
        return {}
    session = await _session(table, files)
    return {
        "s3.access-key-id": session.access_key_id,
        "s3.secret-access-key": session.secret,
        "s3.session-token": session.token,
        "s3.session-token-expires-at-ms": str(session.expires_s * 1000),
    }


async def signed(table: Resource, files: Files, asked: Unsigned) -> Json:
    """Sign a client's S3 request for a file of a table, and return the "uri" and the "headers" to add to it.

    Raises:
        Forbidden: The request reaches outside the table's directory, or the caller may not make it.
        CatalogError: The request is malformed.
    """
    is_batch = asked.method == "POST" and asked.location == f"{table.warehouse.location}/"
    action = "s3:DeleteObject" if is_batch else _ACTIONS.get(asked.method, "s3:PutObject")
    files.require(action, f"{files.directory}/" if is_batch else asked.location)
    if not is_batch:
        _check_reads(files, asked)
    if files.identity.anonymous or action not in _allowed(table, files):
        raise Forbidden(f"{action} in {table.label} is not signed for this caller")
    catalog, session = table.warehouse.catalog, await _session(table, files)
    timestamp = f"{datetime.fromtimestamp(catalog.clock.now_ms() // 1000, UTC):%Y%m%dT%H%M%SZ}"
    with refusing("Cannot sign the request"):
        added = _signature(asked, session, timestamp, Scope.of(timestamp[:8], catalog.region))
    return {"uri": asked.uri, "headers": {name: [value] for name, value in added.items()}}


def _check_reads(files: Files, asked: Unsigned) -> None:
    """Raise Forbidden if a Select or a copy would read a file that the caller may not read."""
    if asked.method == "POST":
        files.require("s3:GetObject", asked.location)
    if _SOURCE in map(str.lower, parse_qs(split_url(asked.uri).query)):
        raise Forbidden(f"{_SOURCE} is not signed in a query; send it as a header")
    if copied := asked.amz_headers.get(_SOURCE):
        source = copy_source(copied.encode().decode("latin-1"))
        if is_within(location := f"{SCHEME}{source.bucket}/{source.key}", files.directory):  # S3 refuses any other
            files.require("s3:GetObject", location)


def _signature(asked: Unsigned, session: Temporary, timestamp: str, scope: Scope) -> dict[str, str]:
    url, given = split_url(asked.uri), asked.amz_headers
    added = {"x-amz-date": timestamp, "x-amz-security-token": session.token}
    if "x-amz-content-sha256" not in given:
        added["x-amz-content-sha256"] = UNSIGNED
    headers = {name.encode(): value.encode() for name, value in (given | added | {"host": url.netloc}).items()}
    names, path, pairs = sorted(headers), canonical_path(url.path), canonical_pairs(url.query)
    request = canonical_request(asked.method, path, pairs, names, headers, headers[b"x-amz-content-sha256"])
    signature = sign(signing_key(session.secret, scope), string_to_sign(timestamp, scope, request))
    claim = f"Credential={session.access_key_id}/{scope.text}, SignedHeaders={b';'.join(names).decode()}"
    return added | {"Authorization": f"{ALGORITHM} {claim}, Signature={signature}"}


def _allowed(table: Resource, files: Files) -> list[str]:
    writes = table.decide("UpdateTable" if table.entry.metadata_location else "CreateTable")
    by_s3 = writes.request.action.startswith("s3:")  # such a right to put must not become a lent one to delete
    writer = table.warehouse.own_files(files.directory) if by_s3 else files
    return ["s3:GetObject", *(action for action in _WRITING if writes and writer.may_all(action))]


async def _session(table: Resource, files: Files) -> Temporary:
    """Issue temporary credentials for the directory of `files`, which expire no later than the caller's own."""
    files.require("s3:GetObject", f"{files.directory}/")
    catalog, caller, bucket = table.warehouse.catalog, table.warehouse.identity, files.bucket.name
    keys = key_of(files.bucket, files.directory).translate(_LITERAL) + "/*"
    statements: list[Json] = [
        {"Action": _allowed(table, files), "Resource": resource_of(bucket, keys)},
        {"Action": "s3:ListBucket", "Resource": resource_of(bucket), "Condition": {"StringLike": {"s3:prefix": keys}}},
    ]
    policy = {"Version": "2012-10-17", "Statement": [each | {"Effect": "Allow"} for each in statements]}
    left_s = LIFETIME_S
    if caller.token:
        left_s = min(left_s, (await catalog.directory.session_of(caller)).expires_s - catalog.clock.now_ms() // 1000)
    terms = await terms_of(table, files)
    return await catalog.directory.vend(files.identity, msgspec.json.encode(policy).decode(), left_s, terms)
