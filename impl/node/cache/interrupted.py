"""Multipart shipments that were interrupted: the next attempt of this process sends only the remaining parts.

An upload is no object until it is completed, with the condition and within the lifetime of that later attempt. So
keeping one open does not concern Tiering.tla.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, NamedTuple

from impl.archive.interface import UploadProgress
from impl.environment import Clock
from impl.node.cache.tier import ArchiveTier

UPLOADS_MAX: Final = 256
KEPT_S: Final = 24 * 3600.0
"""After this, another node has probably shipped the path."""

Shipment = tuple[int, str | None]
"""The generation that is sent, and the etag of the object that it replaces."""


class _Upload(NamedTuple):
    tier: ArchiveTier
    shipment: Shipment
    progress: UploadProgress
    since_s: float


class InterruptedUploads:
    """At most one for each path, oldest first."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._uploads: dict[str, _Upload] = {}

    @contextmanager
    def resuming(self, tier: ArchiveTier, path: str, shipment: Shipment) -> Iterator[UploadProgress]:
        """The progress of this shipment so far. It is kept if its upload is still open in the end."""
        kept = self._uploads.get(path)
        if kept is not None and (kept.tier.id, kept.shipment) != (tier.id, shipment):
            self.abandon(path)
        progress = self._uploads.pop(path).progress if path in self._uploads else UploadProgress()
        try:
            yield progress
        finally:
            now_s = self._clock.monotonic_s()
            if progress.upload:
                self._uploads[path] = _Upload(tier, shipment, progress, now_s)
            for oldest, upload in list(self._uploads.items()):
                if len(self._uploads) > UPLOADS_MAX or now_s - upload.since_s > KEPT_S:
                    self.abandon(oldest)

    def abandon(self, path: str) -> None:
        """Abort the upload of a path in the background, if there is one."""
        if (upload := self._uploads.pop(path, None)) is not None:
            upload.tier.archive.abandon(upload.tier.key_of(path), upload.progress)

    def close(self) -> None:
        """Abort all, as the next process will not know them. Closing their origins waits for that."""
        for path in list(self._uploads):
            self.abandon(path)
