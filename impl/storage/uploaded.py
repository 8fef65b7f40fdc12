"""A superset of the parts here that unfinished uploads rely on, for when the cluster cannot list its uploads.

A part of an upload is acknowledged only after its record was written, and then the part stored again and marked
(`OriginStore.confirm_upload_part`). So either a complete list of the records has it, or it was marked after that list
began. In memory only: a new process knows nothing until it has made a list.
"""

from collections.abc import AsyncIterator


class UploadedParts:
    """Holds the digests of one list and those marked since; if either are more than `digests_max`, it knows nothing."""

    def __init__(self, digests_max: int) -> None:
        self._digests_max = digests_max
        self._listed: set[str] | None = None
        self._marked: dict[str, int] = {}
        self._marks = 0
        self._lost_up_to = 0
        self.needs_list = True
        """Whether a list should be made while that is possible."""

    def mark(self, digest: str) -> None:
        """Note that an upload relies on this part. Call it before the part is stored."""
        self._marks += 1
        self._marked[digest] = self._marks
        self.needs_list |= 2 * len(self._marked) > self._digests_max
        if len(self._marked) > self._digests_max:
            self._listed, self._marked, self._lost_up_to = None, {}, self._marks

    async def listed_among(self, digests: set[str], pages: AsyncIterator[set[str]]) -> set[str]:
        """Those of the digests that a new list has. One call at a time. Raises what `pages` does."""
        began_at, found, listed = self._marks, set[str](), set[str]()
        async for page in pages:
            found |= page & digests
            listed |= page if len(listed) <= self._digests_max else set()
        self._listed = listed if len(listed) <= self._digests_max and self._lost_up_to <= began_at else None
        self._marked = {digest: at for digest, at in self._marked.items() if at > began_at}
        self.needs_list = False
        return found

    def possibly_among(self, digests: set[str]) -> set[str]:
        """Those of the digests that an upload may rely on, without a new list."""
        return digests if self._listed is None else digests & (self._listed | self._marked.keys())
