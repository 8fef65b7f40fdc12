"""Checks the sizes in lists: objects with one ETag have the same bytes, and so the same size."""


class Sizes:
    """The size of the bytes behind each ETag that clients of a run were told for a write."""

    def __init__(self) -> None:
        self._known: dict[str, int] = {}

    def learn(self, etag: str | None, size_bytes: int) -> None:
        if etag is not None:
            self._known[etag] = size_bytes

    def fault(self, path: str, etag: str | None, size_bytes: int) -> str:
        """What is wrong with an entry of a list; "" if nothing is, or nobody knows its size."""
        known = self._known.get(etag or "", size_bytes)
        return "" if size_bytes == known else f"{path} is listed with {size_bytes} bytes, and has {known}"
