"""The part of a recovery's dry run that checks the records of versions (impl/origin/remote/bucket/records.py)."""

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractContextManager, suppress
from typing import Final

from impl.base.concurrency import each
from impl.base.environment import Random
from impl.base.errors import NotAtOrigin, OriginChanged, OriginCorrupted
from impl.base.model import STORED_BYTES, attribute
from impl.origin.remote.bucket import records
from impl.origin.remote.bucket.interface import PAGE_MAX
from impl.services.recovery.store import SiteStore

SAMPLED_RECORDS: Final = 16


async def check_records(
    checking: Callable[[], AbstractContextManager[None]], sampler: Random | None, store: SiteStore, attachment: str
) -> None:
    """Check that the records at an origin can be decoded, and that the body of each recorded version exists.

    Args:
        checking: Returns a context manager that collects the error of one record, such as `RecoveryCheck.checking`.
        sampler: If given, only a random sample of the records is checked.
        attachment: The id of the attachment whose versions are checked, or "" to check only the records of labels.

    Raises:
        OriginError: The records cannot be listed.
    """

    async def check(key: str) -> None:
        with checking(), suppress(NotAtOrigin, OriginChanged):  # its site is running
            if (name := key.removeprefix(store.prefix)).startswith(records.LABELS):
                records.decode(key, (await store.get(name, records.RECORD_BYTES_MAX))[0])
            elif records.id_in(key) is not None:
                await _check_record(store, attachment, name)

    for folder in (records.LABELS, records.folder("versions", attachment)) if attachment else (records.LABELS,):
        async for keys in _pages(store, store.prefix + folder, sampler):
            await each(check, keys)


async def _pages(store: SiteStore, folder: str, sampler: Random | None) -> AsyncIterator[list[str]]:
    token = folder + sampler.token() if sampler else None
    while True:
        page = await store.origin_bucket.list(folder, token, SAMPLED_RECORDS if sampler else PAGE_MAX)
        yield [entry.key for entry in page.objects if not entry.key.endswith("/")]
        if sampler and token and not page.objects:
            token = None  # the sample has begun after the last record
        elif sampler or (token := page.next_token) is None:
            return


async def _check_record(store: SiteStore, attachment: str, key: str) -> None:
    content = (await store.get(key, records.RECORD_BYTES_MAX))[0]
    record, _ = records.decode(store.prefix + key, content)
    if not records.is_separate(stored_bytes := int(attribute(record.attributes, STORED_BYTES) or record.size_bytes)):
        return
    separate = records.folder("bodies", attachment) + key.removeprefix(records.folder("versions", attachment))
    ordinary = record.path if attachment == records.DEFAULT_ATTACHMENT else record.path.partition("/")[2]
    for body_key, version in [(f"{separate}/{record.name}", ""), *([(ordinary, record.link)] if record.link else ())]:
        with suppress(NotAtOrigin):
            if (await store.origin_bucket.head(store.prefix + body_key, version)).size_bytes >= stored_bytes:
                return
    if (await store.get(key, records.RECORD_BYTES_MAX))[0] == content:
        raise OriginCorrupted(f"version {record.id} of {record.path!r} has no body; run `amberio cluster heal`")
