"""The objects of the simulated origin, and S3's operations on them, without faults or latency."""

import hashlib
from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice, takewhile

from impl.base.model import PART_BYTES
from impl.origin.remote.bucket.interface import ObjectLabel, OriginCondition, OriginEntry, OriginObject, OriginPage
from tracegen.amberio.cluster import foreign
from tracegen.amberio.cluster.origin.metadata import GENERATION, SHIP
from tracegen.amberio.cluster.sim.environment import EPOCH_MS
from tracegen.amberio.cluster.sim.listings import Listings
from tracegen.core.cluster import OriginChange


@dataclass
class BucketFailure(Exception):
    """An error of the simulated S3, with its HTTP status and code. No status means a refused or broken connection."""

    status: int | None = None
    code: str = ""
    retry_after_s: float | None = None


class _Upload:
    def __init__(self, key: str, label: ObjectLabel) -> None:
        self.key = key
        self.label = label
        self.parts: dict[int, tuple[str, bytes]] = {}  # etag, bytes


class FakeBucket:
    """An S3 bucket in memory, without latency or faults, which logs each write in `changes`.

    The methods that are named after S3 requests execute atomically, and raise BucketFailure where S3 would return an
    error. Those that store bytes return the ETag.
    """

    def __init__(self, now_s: Callable[[], float], part_bytes: int = PART_BYTES) -> None:
        self._part_bytes = part_bytes
        self.changes: list[OriginChange] = []
        self.digests: set[str] = set()
        self.objects: dict[str, tuple[OriginObject, bytes]] = {}
        self.tags: dict[str, bytes] = {}
        """The last document of PutObjectTagging for each object."""
        self.rewritten: list[str] = []
        """The keys of foreign objects that have lost their properties, although no client has replaced them."""
        self.uploads: dict[str, _Upload] = {}
        self._keys: list[str] = []
        self.listings = Listings(self._below)
        self._uploads_made = 0
        self._now_s = now_s
        self.sent_at_s = 0.0
        """The time at which the request that is being executed was sent. The caller sets it for the log of changes."""

    def put_object(self, key: str, body: bytes, label: ObjectLabel, condition: OriginCondition) -> str:
        return self._store(key, body, hashlib.md5(body, usedforsecurity=False).hexdigest(), label, condition)

    def head_object(self, key: str) -> OriginObject:
        return self._of(key)[0]

    def delete_object(self, key: str, if_match: str | None) -> None:
        self._check_write(key, OriginCondition(if_match), None)
        if self.objects.pop(key, None) is not None:
            self._keys.remove(key)
            self._log_change(key, None, OriginCondition(if_match), None)

    def list_objects(self, prefix: str, after: str | None, limit: int) -> OriginPage:
        # code points sort as their UTF-8 bytes do
        begin = bisect_left(self._keys, prefix) if after is None or after < prefix else bisect_right(self._keys, after)
        keys = [key for key in self._keys[begin : begin + limit + 1] if key.startswith(prefix)]
        found = (self.objects[key][0] for key in keys[:limit])
        listed = tuple(OriginEntry(about.key, about.size_bytes, about.etag, about.modified_at_ms) for about in found)
        return OriginPage(listed, keys[limit - 1] if len(keys) > limit else None)

    def _below(self, prefix: str, after: str) -> Iterator[OriginObject]:
        begin = bisect_left(self._keys, prefix) if after < prefix else bisect_right(self._keys, after)
        keys = takewhile(lambda key: key.startswith(prefix), islice(self._keys, begin, None))
        return (self.objects[key][0] for key in keys)

    def create_upload(self, key: str, label: ObjectLabel) -> str:
        self._uploads_made += 1
        self.uploads[f"upload-{self._uploads_made}"] = _Upload(key, label)
        return f"upload-{self._uploads_made}"

    def upload_part(self, upload: str, number: int, body: bytes) -> str:
        etag = hashlib.md5(body, usedforsecurity=False).hexdigest()
        self._upload(upload).parts[number] = (etag, body)
        return etag

    def copied(self, key: str, if_match: str | None, span: str) -> bytes:
        """Return the bytes that a copy request takes from its source object.

        Args:
            span: A range such as "bytes=0-9", or "" for the whole object.

        Raises:
            BucketFailure: The source is missing (404), or its ETag is not `if_match` (412).
        """
        self._check(key, OriginCondition(if_match))
        first, _, last = span.removeprefix("bytes=").partition("-")
        return self._of(key)[1][int(first or 0) : int(last) + 1 if last else None]

    def complete_upload(self, upload: str, parts: Sequence[tuple[int, str]], condition: OriginCondition) -> str:
        """Assemble a multipart upload into an object, and return the object's ETag.

        Args:
            upload: The upload's id.
            parts: The parts to assemble, in order, as pairs (part number, ETag).

        Raises:
            BucketFailure: The upload is unknown, a part does not match, or the condition fails.
        """
        begun = self._upload(upload)
        bodies = []
        for number, named in parts:
            etag, body = begun.parts.get(number, ("", b""))
            if etag != named:
                raise BucketFailure(400, "InvalidPart")
            bodies.append(body)
        etags = hashlib.md5("".join(etag for _, etag in parts).encode(), usedforsecurity=False).hexdigest()
        etag = self._store(begun.key, b"".join(bodies), f"{etags}-{len(parts)}", begun.label, condition)
        del self.uploads[upload]
        return etag

    def abort_upload(self, upload: str) -> None:
        self._upload(upload)
        del self.uploads[upload]

    def swap(self, key: str, new: tuple[OriginObject, bytes] | None) -> tuple[OriginObject, bytes] | None:
        """Replace an object behind the cluster's back, and return the previous object, or None if there was none.

        Args:
            new: The metadata and the body to store exactly as given, or None to delete the object.
        """
        old = self.objects.pop(key, None)
        if new is not None:
            self.objects[key] = new
        self._keys = sorted(self.objects)
        generation, etag = (None, None) if new is None else (generation_of(new[0].metadata), new[0].etag)
        self.changes.append(OriginChange(self._now_s(), key, generation, etag, is_foreign=True))
        return old

    def _store(self, key: str, content: bytes, etag: str, label: ObjectLabel, condition: OriginCondition) -> str:
        self._check_write(key, condition, label)
        if key not in self.objects:
            insort(self._keys, key)
        elif foreign.is_rewrite(self.objects[key][0].metadata, label.metadata):
            self.rewritten.append(key)
        self.tags.pop(key, None)
        now_ms = EPOCH_MS + int(self._now_s() * 1000)
        metadata, headers = dict(label.metadata), dict(label.headers)
        about = OriginObject(key, len(content), etag, now_ms, label.content_type, metadata, None, headers)
        self.objects[key] = (about, content)
        self._log_change(key, etag, condition, label)
        self.digests.update(
            sha256_of(content[at : at + self._part_bytes]) for at in range(0, len(content), self._part_bytes)
        )
        return etag

    def _check_write(self, key: str, condition: OriginCondition, label: ObjectLabel | None) -> None:
        try:
            self._check(key, condition)
        except BucketFailure:
            self._log_change(key, None, condition, label, is_refused=True)
            raise

    def _log_change(
        self,
        key: str,
        etag: str | None,
        condition: OriginCondition,
        label: ObjectLabel | None,
        is_refused: bool = False,
    ) -> None:
        """Append a write that has arrived to `changes`. A write without a label is a deletion."""
        metadata = {} if label is None else label.metadata
        self.changes.append(
            OriginChange(
                self._now_s(),
                key,
                generation_of(metadata),
                etag,
                condition="etag_is" if condition.if_match else "absent" if condition.if_absent else "none",
                condition_etag=condition.if_match,
                ship=metadata.get(SHIP, ""),
                is_delete=label is None,
                is_refused=is_refused,
                sent_at_s=self.sent_at_s,
                modified_s=self.head_object(key).modified_at_ms // 1000 if etag else 0,
            )
        )

    def _of(self, key: str) -> tuple[OriginObject, bytes]:
        if key not in self.objects:
            raise BucketFailure(404, "NoSuchKey")
        return self.objects[key]

    def _upload(self, upload: str) -> _Upload:
        if upload not in self.uploads:
            raise BucketFailure(404, "NoSuchUpload")
        return self.uploads[upload]

    def _check(self, key: str, condition: OriginCondition) -> None:
        is_another = condition.if_match is not None and self._of(key)[0].etag != condition.if_match
        if is_another or (condition.if_absent and key in self.objects):
            raise BucketFailure(412, "PreconditionFailed")


def sha256_of(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


def generation_of(metadata: Mapping[str, str]) -> int | None:
    """Return the generation that Amberio has recorded in an object's metadata, or None if there is none."""
    text = metadata.get(GENERATION, "")
    return int(text) if text.isdigit() else None
