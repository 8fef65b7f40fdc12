"""The objects of the simulated archive, and S3's operations on them, without faults or latency."""

import hashlib
from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Mapping, Sequence

from impl.archive.bucket import Condition, Label, UploadedPart
from impl.archive.face import Archived, Listed, Page
from impl.errors import (
    ArchiveChanged,
    ArchiveRefused,
    NotInArchive,
    RangeNotSatisfiable,
)
from impl.model import PART_BYTES
from tracegen.archive.face import Change
from tracegen.backend.sim.doors import EPOCH_MS
from tracegen.systems.amberio.archive.metadata import GENERATION, SHIP


class _Upload:
    def __init__(self, key: str, label: Label) -> None:
        self.key = key
        self.label = label
        self.parts: dict[int, tuple[str, bytes]] = {}  # etag, bytes


class Shelf:
    """The content of the bucket. Each method is an S3 request, carried out at one instant."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self.changes: list[Change] = []
        self.digests: set[str] = set()
        self.objects: dict[str, tuple[Archived, bytes]] = {}
        self.uploads: dict[str, _Upload] = {}
        self._keys: list[str] = []
        self._uploads_made = 0
        self._now_s = now_s
        self.sent_at_s = 0.0
        """When the current request was sent."""

    def put_object(self, key: str, body: bytes, label: Label, condition: Condition) -> str:
        return self._store(key, body, hashlib.md5(body, usedforsecurity=False).hexdigest(), label, condition)

    def get_object(self, key: str, start: int, stop: int, if_match: str | None) -> tuple[Archived, bytes]:
        about, content = self._of(key)
        if if_match is not None:
            self._check(key, Condition(if_match))
        if start and start >= len(content):
            raise RangeNotSatisfiable(f"{key} has {len(content)} bytes, none from {start}")
        return about, content[start:stop]

    def head_object(self, key: str) -> Archived:
        return self._of(key)[0]

    def delete_object(self, key: str, if_match: str | None) -> None:
        self._check_write(key, Condition(if_match), None)
        if self.objects.pop(key, None) is not None:
            self._keys.remove(key)
            self._log_change(key, None, Condition(if_match), None)

    def list_objects(self, prefix: str, after: str | None, limit: int) -> Page:
        # code points sort as their UTF-8 bytes do
        begin = bisect_left(self._keys, prefix) if after is None or after < prefix else bisect_right(self._keys, after)
        keys = [key for key in self._keys[begin : begin + limit + 1] if key.startswith(prefix)]
        found = (self.objects[key][0] for key in keys[:limit])
        listed = tuple(Listed(about.key, about.size_bytes, about.etag, about.modified_at_ms) for about in found)
        return Page(listed, keys[limit - 1] if len(keys) > limit else None)

    def create_upload(self, key: str, label: Label) -> str:
        self._uploads_made += 1
        self.uploads[f"upload-{self._uploads_made}"] = _Upload(key, label)
        return f"upload-{self._uploads_made}"

    def upload_part(self, upload: str, number: int, body: bytes, sha256: str) -> UploadedPart:
        etag = hashlib.md5(body, usedforsecurity=False).hexdigest()
        self._upload(upload).parts[number] = (etag, body)
        return UploadedPart(number, etag, sha256)

    def complete_upload(self, upload: str, parts: Sequence[UploadedPart], condition: Condition) -> str:
        begun = self._upload(upload)
        bodies = []
        for part in parts:
            etag, body = begun.parts.get(part.number, ("", b""))
            if etag != part.etag:
                raise ArchiveRefused(f"{upload} has no part {part.number} with the etag {part.etag}")
            bodies.append(body)
        etags = hashlib.md5("".join(part.etag for part in parts).encode(), usedforsecurity=False).hexdigest()
        etag = self._store(begun.key, b"".join(bodies), f"{etags}-{len(parts)}", begun.label, condition)
        del self.uploads[upload]
        return etag

    def abort_upload(self, upload: str) -> None:
        self.uploads.pop(upload, None)

    def _store(self, key: str, content: bytes, etag: str, label: Label, condition: Condition) -> str:
        self._check_write(key, condition, label)
        if key not in self.objects:
            insort(self._keys, key)
        now_ms = EPOCH_MS + int(self._now_s() * 1000)
        metadata, headers = dict(label.metadata), dict(label.headers)
        about = Archived(key, len(content), etag, now_ms, label.content_type, metadata, None, headers)
        self.objects[key] = (about, content)
        self._log_change(key, etag, condition, label)
        self.digests.update(sha256_of(content[at : at + PART_BYTES]) for at in range(0, len(content), PART_BYTES))
        return etag

    def _check_write(self, key: str, condition: Condition, label: Label | None) -> None:
        try:
            self._check(key, condition)
        except ArchiveChanged:
            self._log_change(key, None, condition, label, is_refused=True)
            raise

    def _log_change(
        self, key: str, etag: str | None, condition: Condition, label: Label | None, is_refused: bool = False
    ) -> None:
        """Log that a write arrived; one without a label is a deletion."""
        metadata = {} if label is None else label.metadata
        self.changes.append(
            Change(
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
            )
        )

    def _of(self, key: str) -> tuple[Archived, bytes]:
        if key not in self.objects:
            raise NotInArchive(f"there is no {key}")
        return self.objects[key]

    def _upload(self, upload: str) -> _Upload:
        if upload not in self.uploads:
            raise NotInArchive(f"there is no {upload}")
        return self.uploads[upload]

    def _check(self, key: str, condition: Condition) -> None:
        etag = self.objects[key][0].etag if key in self.objects else None
        if (condition.if_match not in (None, etag)) or (condition.if_absent and etag is not None):
            raise ArchiveChanged(f"{key} has the etag {etag}")


def sha256_of(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


def generation_of(metadata: Mapping[str, str]) -> int | None:
    text = metadata.get(GENERATION, "")
    return int(text) if text.isdigit() else None
