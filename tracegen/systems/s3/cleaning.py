"""The deletion of everything that an S3 conformance run may have written.

Items are found both in the run's history, because listings may be wrong, and by listings, because replies may be lost.
Only keys below the session's prefix are touched, whatever a listing returns.
"""

import asyncio
import time
from collections.abc import Iterable
from typing import Final
from urllib.parse import unquote

from checker.systems.s3.calls import NO_REPLY, PUTS, WRITES, Action, ListedItem, Request, S3Exchange
from tracegen.core.calling import together
from tracegen.systems.s3.session import BACKOFF_S, S3Session

TIMEOUT_S: Final = 20.0
"""The time without any definite reply after which the clean-up gives up."""


async def clean(session: S3Session) -> list[str]:
    """Delete a session's uploads, objects and versions, and also the bucket if the run created it.

    Returns:
        The keys or descriptions of whatever may be left, or an empty list if everything is gone.
    """
    return await _Cleaning(session).run()


def written_keys(calls: Iterable[S3Exchange]) -> list[str]:
    """Return the sorted keys to which any call has tried to write an object or a part, successfully or not."""
    return sorted({call.request.key for call in calls if call.request.action in PUTS or call.request.part})


def is_transient(call: S3Exchange) -> bool:
    """Return whether a call failed in a way that a retry may fix: no reply, 408, 429, or a server error.

    An error that says that the operation is unsupported is not transient.
    """
    return call.reply.status in (NO_REPLY, 408, 429) or (call.reply.status >= 500 and not call.is_unsupported)


class _Cleaning:
    def __init__(self, session: S3Session) -> None:
        self._session = session
        self._end_s = time.monotonic() + TIMEOUT_S
        self._left: set[str] = set()

    async def run(self) -> list[str]:
        calls = self._session.calls
        completed = {call.request.upload for call in calls if call.request.parts and call.is_ok}
        created = [call for call in calls if call.reply.upload and call.reply.upload not in completed]
        await self._delete("ListMultipartUploads", {ListedItem(c.request.key, id=c.reply.upload) for c in created})
        await self._delete("ListObjectsV2", {ListedItem(key) for key in written_keys(calls)})
        made = [call for call in calls if call.request.action in WRITES and call.reply.version]
        await self._delete("ListObjectVersions", {ListedItem(c.request.key, id=c.reply.version) for c in made})
        if self._session.target.bucket is None:
            call = await self._insist(0, Request("DeleteBucket"))
            if call is not None and (call.is_ok or call.reply.code == "NoSuchBucket"):
                return []
            self._left.add(f"the bucket {self._session.bucket}")
        return sorted(self._left)

    async def _delete(self, listing: Action, entries: set[ListedItem]) -> None:
        """Delete these entries, and then repeatedly the first page of the listing, until it shows nothing new."""
        prefix, swept = self._session.prefix, set[ListedItem]()
        requests = len(self._session.calls)
        while len(swept) <= requests:  # a store that lists more has invented them
            await self._remove_all(_removal(listing, entry) for entry in entries if self._is_ours(entry))
            page = await self._insist(0, Request(listing, prefix))
            listed = {entry for entry in page.reply.entries if self._is_ours(entry)} if page else set()
            if page is None:
                self._left.add(f"anything below {prefix}")
            entries = listed - swept
            swept |= entries
            if not entries:
                self._left.update(entry.key for entry in listed)
                return
        self._left.add(f"anything below {prefix}")

    def _is_ours(self, entry: ListedItem) -> bool:
        """Return whether a listed key is safe to delete: it has the session's prefix, and does not contain "..".

        A proxy, or a store on a file system, may resolve ".." to another key. The run's own keys never contain it.
        """
        return entry.key.startswith(self._session.prefix) and ".." not in unquote(entry.key)

    async def _remove_all(self, requests: Iterable[Request]) -> None:
        async def work(client: int) -> None:
            for request in shared:
                await self._remove(client, request)

        shared = iter(requests)
        await together(work(client) for client in range(self._session.clients))

    async def _remove(self, client: int, request: Request) -> None:
        call = await self._insist(client, request)
        # A store may report version ids although it has no versioning, and refuse them here. The list decides then.
        if call is None or not (
            call.is_ok or call.reply.status == 404 or (request.version and call.reply.status != 403)
        ):
            self._left.add(request.key)

    async def _insist(self, client: int, request: Request) -> S3Exchange | None:
        """Send a request to each address in turn until a reply is definite. Return the call, or None at the timeout."""
        while time.monotonic() < self._end_s:
            call = await self._session.attempt(client, request)
            if not is_transient(call):
                self._end_s = time.monotonic() + TIMEOUT_S
                return call
            client += 1
            await asyncio.sleep(BACKOFF_S)
        return None


def _removal(listing: Action, entry: ListedItem) -> Request:
    if listing == "ListMultipartUploads":
        return Request("AbortMultipartUpload", entry.key, upload=entry.id)
    return Request("DeleteObject", entry.key, version=entry.id)
