"""Bounds the frames of a stream, such as HTTP chunks or TLS records, by the content that the stream carries. Pure.

A frame costs about the same time whatever its size, so a limit on bytes alone does not bound the work.
"""


class FrameAllowance:
    """A token bucket that holds up to `frames_max` frames, and regains one for each `bytes_per_frame` of content."""

    def __init__(self, frames_max: int, bytes_per_frame: int) -> None:
        self._bytes_per_frame = bytes_per_frame
        self._left_bytes = self._bytes_max = frames_max * bytes_per_frame

    def take(self, frames: int, content_bytes: int) -> bool:
        """Count the frames and the content that have just arrived, and return whether the stream may go on."""
        self._left_bytes = min(self._left_bytes + content_bytes - frames * self._bytes_per_frame, self._bytes_max)
        return self._left_bytes >= 0
