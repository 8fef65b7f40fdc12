"""A conservative record of the local parts that unfinished uploads need, used when uploads cannot be listed.

A part of a multipart upload is acknowledged only after its record has been written, and the part has then been marked
and stored again (`OriginStore.confirm_upload_part`). Every acknowledged part therefore either appears in a complete
listing of the records, or was marked after that listing began. The state is kept only in memory, so a new process must
assume that every part is needed until it has completed a listing.
"""

from collections.abc import AsyncIterator


class UploadedParts:
    """A superset of the digests of the parts that unfinished multipart uploads need.

    The set consists of the last listing of all uploads' parts, and the digests marked since that listing began. If
    either exceeds `digests_max`, or there has been no listing, every part is assumed to be needed.
    """

    def __init__(self, digests_max: int) -> None:
        self._digests_max = digests_max
        self._listed: set[str] | None = None
        self._marked: dict[str, int] = {}
        self._marks = 0
        self._lost_up_to = 0
        self.needs_list = True
        """Whether `listed_among` should be called soon, because there is no listing yet or many digests are marked."""

    def mark(self, digest: str) -> None:
        """Note that an upload relies on this part. Call it before the part is stored."""
        self._marks += 1
        self._marked[digest] = self._marks
        self.needs_list |= 2 * len(self._marked) > self._digests_max
        if len(self._marked) > self._digests_max:
            self._listed, self._marked, self._lost_up_to = None, {}, self._marks

    async def listed_among(self, digests: set[str], pages: AsyncIterator[set[str]]) -> set[str]:
        """Read and remember a new listing of all unfinished uploads' parts, and return the `digests` that it contains.

        `pages` yields the listing as sets of digests, and its errors propagate. Calls must not overlap.
        """
        began_at, found, listed = self._marks, set[str](), set[str]()
        async for page in pages:
            found |= page & digests
            listed |= page if len(listed) <= self._digests_max else set()
        self._listed = listed if len(listed) <= self._digests_max and self._lost_up_to <= began_at else None
        self._marked = {digest: at for digest, at in self._marked.items() if at > began_at}
        self.needs_list = False
        return found

    def possibly_among(self, digests: set[str]) -> set[str]:
        """Return the subset of `digests` that an unfinished upload may need, judging only from memory.

        All digests are returned if no listing is remembered.
        """
        return digests if self._listed is None else digests & (self._listed | self._marked.keys())
