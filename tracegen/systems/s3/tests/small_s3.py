"""A small S3 bucket that can break any one promise on request, for testing the conformance test.

The bucket shares no code with the conformance test. small_s3_server.py serves it over HTTP.
"""

import base64
import hashlib
import re
from collections import Counter, defaultdict
from dataclasses import dataclass, field, replace
from itertools import count
from typing import Final, NamedTuple
from urllib.parse import unquote
from xml.sax.saxutils import escape, unescape

KEPT: Final = ("content-type", "cache-control", "content-disposition", "x-amz-meta-", "x-amz-checksum-sha256")


class Message(NamedTuple):
    method: str
    key: str
    query: dict[str, str]
    headers: dict[str, str]
    body: bytes = b""


@dataclass
class Response:
    status: int
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)


@dataclass
class Version:
    """A version of an object, or a delete marker if `body` is None."""

    body: bytes | None
    headers: dict[str, str] = field(default_factory=dict)
    id: str = "null"

    @property
    def etag(self) -> str:
        return f'"{hashlib.md5(self.body or b"", usedforsecurity=False).hexdigest()}"'


def element(tag: str, *children: str, **fields: object) -> str:
    inner = "".join(f"<{name}>{escape(str(value))}</{name}>" for name, value in fields.items())
    return f"<{tag}>{inner}{''.join(children)}</{tag}>"


def document(tag: str, *children: str, **fields: object) -> Response:
    return Response(200, element(tag, *children, **fields).encode())


def error(status: int, code: str) -> Response:
    return Response(status, element("Error", Code=code).encode())


class Bucket:
    """An S3 bucket in memory. `flaw` names the promise that it breaks, or is "" for a correct bucket."""

    def __init__(self, flaw: str = "") -> None:
        self.flaw = flaw
        self.is_versioned = False
        self.versions: dict[str, list[Version]] = defaultdict(list)
        self.uploads: dict[str, tuple[Message, dict[int, bytes]]] = {}
        self._previous: dict[str, Version] = {}
        self._reads: Counter[tuple[str, str]] = Counter()
        self._ids = map(str, count(1))

    @property
    def is_empty(self) -> bool:
        return not self.uploads and not any(self.versions.values())

    def handle(self, message: Message) -> Response:
        if not message.key:
            return self._list(message.query) if message.method == "GET" else self._administer(message)
        if "uploads" in message.query or "uploadId" in message.query:
            return self._upload(message)
        if message.method == "DELETE":
            return self._delete(message.key, message.query.get("versionId"))
        return self._put(message) if message.method == "PUT" else self._get(message)

    def refusal(self, message: Message) -> Response | None:
        """Return the error response for a write whose condition is false, or None if the write may proceed."""
        found, wanted = self._current(message.key), message.headers.get("if-match")
        if wanted and found.body is None:
            return None if self.flaw == "linearizable-conditions" else error(404, "NoSuchKey")
        if (wanted and wanted != found.etag) or ("if-none-match" in message.headers and found.body is not None):
            is_confused = self.flaw == "justified-refusals"
            return error(409, "ConditionalRequestConflict") if is_confused else error(412, "PreconditionFailed")
        return None

    def _current(self, key: str) -> Version:
        return self.versions[key][-1] if self.versions.get(key) else Version(None)

    def _visible(self, key: str, how: str) -> Version:
        """Return the version of a key that a "read" or a "list" sees.

        With some flaws, the first or second access after a write is stale. These flaws affect only one probe's key, so
        that the other promises which they break do not depend on the interleaving.
        """
        current, previous = self._current(key), self._previous.get(key, Version(None))
        self._reads[key, how] += 1
        if self._reads[key, how] == 1:
            is_stale = self.flaw == f"{how}-after-{'delete' if current.body is None else 'write'}"
        else:
            flaw = "linearizable-reads" if previous.body is None else "monotonic-reads"
            is_stale = (how, self._reads[key, how], self.flaw) == ("read", 2, flaw) and current.body is not None
        return previous if is_stale and "/lifetime-" in key else current

    def _write(self, key: str, version: Version) -> dict[str, str]:
        self._previous[key] = self._current(key)
        self._reads[key, "read"] = self._reads[key, "list"] = 0
        if not self.is_versioned:
            self.versions[key] = [] if version.body is None else [version]
            return {}
        self.versions[key].append(replace(version, id=next(self._ids)))
        return {"x-amz-version-id": self._current(key).id}

    def _administer(self, message: Message) -> Response:
        if message.method == "DELETE":
            return Response(204) if self.is_empty else error(409, "BucketNotEmpty")
        self.is_versioned |= "versioning" in message.query
        keys = [unescape(key) for key in re.findall("<Key>(.*?)</Key>", message.body.decode())]
        for key in keys[:1] if self.flaw == "bulk-deletes" else keys:
            self._delete(key, None)
        return document("DeleteResult", *(element("Deleted", Key=key) for key in keys))

    def _delete(self, key: str, version: str | None) -> Response:
        if version is None:
            return Response(204, headers=self._write(key, Version(None)))
        self.versions[key] = [each for each in self.versions[key] if each.id != version]
        return Response(204)

    def _source(self, message: Message) -> Version | None:
        source = message.headers.get("x-amz-copy-source")
        return self._current(unquote(source).split("/", 2)[2]) if source else None

    def _body(self, message: Message, flaw: str) -> bytes:
        """Return a request's body, or the source's body for a copy. If `flaw` is active, a large copy loses a byte."""
        if source := self._source(message):
            body = source.body or b""
            return body[:-1] if self.flaw == flaw and len(body) > 1000 else body
        return message.body

    def _metadata(self, origin: Message | Version) -> dict[str, str]:
        kept = {name: value for name, value in origin.headers.items() if name.startswith(KEPT)}
        if self.flaw == "kept-metadata":
            kept.pop("cache-control", None)
        return kept

    def _put(self, message: Message) -> Response:
        version = Version(self._body(message, "whole-copies"), self._metadata(self._source(message) or message))
        if self._is_damaged(message):
            if self.flaw == "refused-without-effect":
                self._write(message.key, version)
            return error(400, "BadDigest")
        return self.refusal(message) or self._acknowledge(message.key, version)

    def _acknowledge(self, key: str, version: Version) -> Response:
        return replace(
            document("Result", ETag=version.etag), headers={"etag": version.etag, **self._write(key, version)}
        )

    def _is_damaged(self, message: Message) -> bool:
        kinds = (("content-md5", "md5", "content-md5"), ("x-amz-checksum-sha256", "sha256", "checksums"))
        return any(
            base64.b64decode(message.headers[header]) != hashlib.new(algorithm, message.body).digest()
            for header, algorithm, flaw in kinds
            if header in message.headers and self.flaw != flaw
        )

    def _get(self, message: Message) -> Response:
        found, versions = self._visible(message.key, "read"), self.versions.get(message.key, [])
        if wanted := message.query.get("versionId"):
            found = next((each for each in versions if each.id == wanted), Version(None))
        elif self.flaw == "delete-markers":
            found = next((each for each in reversed(versions) if each.body is not None), found)
        if found.body is None:
            return error(404, "NoSuchKey")
        if message.headers.get("if-match", found.etag) != found.etag and self.flaw != "conditional-reads":
            return error(412, "PreconditionFailed")
        etag = '"another"' if (self.flaw, message.method) == ("one-etag", "HEAD") else found.etag
        response = Response(200, found.body, {"etag": etag, **found.headers})
        if "range" in message.headers:
            return self._range(response, message.headers["range"])
        if self.flaw == "whole-bodies" and "/lifetime-" in message.key and (old := self._previous[message.key].body):
            response.body = old[:50] + found.body[50:]
        return response

    def _range(self, whole: Response, wanted: str) -> Response:
        first, last = wanted.removeprefix("bytes=").split("-")
        start = int(first) if first else max(0, len(whole.body) - int(last))
        body = whole.body[start : int(last) + 1 + (self.flaw == "exact-ranges") if first and last else None]
        described = f"bytes {start}-{start + len(body) - 1}/{len(whole.body)}"
        return Response(206, body, {**whole.headers, "content-range": described})

    def _list(self, query: dict[str, str]) -> Response:
        prefix, limit = query.get("prefix", ""), int(query.get("max-keys", 1000))
        keys = sorted(key for key in self.versions if key.startswith(prefix))
        if "uploads" in query:
            uploads = {} if self.flaw == "listed-uploads" else self.uploads
            own = (
                element("Upload", Key=m.key, UploadId=u) for u, (m, _) in uploads.items() if m.key.startswith(prefix)
            )
            return document("ListMultipartUploadsResult", *own)
        return (
            self._list_versions(keys, query, limit) if "versions" in query else self._list_objects(keys, query, limit)
        )

    def _list_objects(self, keys: list[str], query: dict[str, str], limit: int) -> Response:
        entries = {}
        for key in keys:
            at = key.find(query.get("delimiter", "\0"), len(query.get("prefix", "")))
            if (found := self._visible(key, "list")).body is None:
                continue
            if at < 0:
                entries[key] = element("Contents", Key=key, ETag=found.etag)
            else:
                entries[key[: at + 1]] = element("CommonPrefixes", Prefix=key[: at + 1])
        after = query.get("continuation-token") or query.get("marker") or query.get("start-after", "")
        names = [name for name in entries if name > after]
        if after and self.flaw == ("paged-lists" if "list-type" in query else "paged-lists-v1"):
            names = [name for name in entries if name >= after]
        token = "NextContinuationToken" if "list-type" in query else "NextMarker"
        more = {"IsTruncated": "true", token: names[limit - 1]} if len(names) > limit else {}
        page = sorted(names[:limit], key=str.lower if self.flaw == "sorted-lists" else str)
        return document("ListBucketResult", *(entries[name] for name in page), **more)

    def _list_versions(self, keys: list[str], query: dict[str, str], limit: int) -> Response:
        entries = {
            (key, each.id): element(
                "DeleteMarker" if each.body is None else "Version",
                Key=key,
                VersionId=each.id,
                ETag=each.etag,
                IsLatest=str(each is self._current(key)).lower(),
            )
            for key in keys
            for each in self.versions[key][:: 1 if self.flaw == "version-order" else -1]
        }
        names, more = list(entries), {}
        if "key-marker" in query:
            del names[: names.index((query["key-marker"], query["version-id-marker"])) + 1]
        if len(names) > limit:
            key, version = names[limit - 1]
            more = {"IsTruncated": "true", "NextKeyMarker": key, "NextVersionIdMarker": version}
        return document("ListVersionsResult", *(entries[name] for name in names[:limit]), **more)

    def _upload(self, message: Message) -> Response:
        upload = message.query.get("uploadId") or next(self._ids)
        if "uploads" in message.query:
            self.uploads[upload] = message, {}
            return document("InitiateMultipartUploadResult", UploadId=upload)
        if upload not in self.uploads:
            is_accepted = (self.flaw, message.method) == ("aborted-uploads", "PUT")
            return Response(200) if is_accepted else error(404, "NoSuchUpload")
        if message.method == "DELETE":
            del self.uploads[upload]
            return Response(204)
        if message.method == "POST":
            return self.refusal(message) or self._complete(message, *self.uploads.pop(upload))
        if self._is_damaged(message):
            return error(400, "BadDigest")
        number = int(message.query["partNumber"])
        body = self.uploads[upload][1][number] = self._body(message, "part-copies")
        if self.flaw == "atomic-uploads" and number > 1:
            self._write(message.key, Version(body))
        return replace(document("CopyPartResult", ETag=Version(body).etag), headers={"etag": Version(body).etag})

    def _complete(self, message: Message, creation: Message, parts: dict[int, bytes]) -> Response:
        numbers = re.findall(rb"<PartNumber>(\d+)", message.body)
        body = b"".join(parts[int(number)] for number in numbers)
        return self._acknowledge(message.key, Version(body, self._metadata(creation)))
