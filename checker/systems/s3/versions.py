"""Checks versions and delete markers. Spec: OrderedVersions, KeptVersions.

Only requests that overlap no write of their key are checked: for those it is certain which versions exist.
"""

from collections.abc import Mapping, Sequence
from itertools import combinations

from checker.systems.s3.calls import DELETES, READS, WRITES, ListedItem, S3Exchange, body_digest, grouped
from checker.systems.s3.keys import KeyHistory
from checker.systems.s3.listings import listings
from checker.systems.s3.promises import Findings

Versions = Mapping[str, S3Exchange]
"""The write that made each version or delete marker, by version id."""


def check_versions(calls: Sequence[S3Exchange], keys: Mapping[str, KeyHistory], findings: Findings) -> None:
    """Record in `findings` whether lists and reads of versions agree with the writes in one folder.

    A key is checked only if some ListObjectVersions request has exactly that key as its prefix.
    """
    pages = (call for call in calls if call.request.action == "ListObjectVersions" and call.request.key in keys)
    for name, own in grouped(pages, lambda call: call.request.key).items():
        writes = [call for call in keys[name].calls if call.request.action in WRITES and call.outcome != "failed"]
        if not _check_ids(writes, findings):
            continue
        quiet = [
            each for each in listings(own) if not each[-1].reply.is_truncated and _is_quiet(writes, each[0], each[-1])
        ]
        for listing in quiet:
            _check_listing(listing, writes, findings)
        for read in keys[name].calls:
            is_answered = read.request.action in READS and (read.is_ok or read.is_missing)
            if is_answered and _is_quiet(writes, read, read):
                _check_read(read, writes, quiet, findings)


def _promise(*writes: S3Exchange) -> str:
    return "delete-markers" if any(write.request.action in DELETES for write in writes) else "version-order"


def _check_ids(writes: Sequence[S3Exchange], findings: Findings) -> bool:
    """Return whether each acknowledged write has its own version id, and record any violation.

    A put without an id is no violation, because it may have run while versioning was being enabled.
    """
    made = grouped((call for call in writes if call.is_ok and not call.request.version), lambda c: c.reply.version)
    if unnamed := made.get(""):
        if len(made) > 1 and all(call.request.action == "DeleteObject" for call in unnamed):
            findings.violate("delete-markers", "the delete reports no delete marker", writes[0], unnamed[0])
        return False
    shared = next((owners for owners in made.values() if len(owners) > 1), None)
    if shared:
        findings.violate("version-order", "two writes have the same version id", *shared[:2])
    return not shared


def _is_quiet(writes: Sequence[S3Exchange], first: S3Exchange, last: S3Exchange) -> bool:
    return all(write.precedes(first) or last.precedes(write) for write in writes)


def _existing(writes: Sequence[S3Exchange], at: S3Exchange) -> Versions:
    earlier = [write for write in writes if write.precedes(at)]
    removed = {write.request.version for write in earlier}
    return {
        each.reply.version: each for each in earlier if not each.request.version and each.reply.version not in removed
    }


def _entries(pages: Sequence[S3Exchange]) -> list[ListedItem]:
    return [entry for page in pages for entry in page.reply.entries if entry.key == page.request.key]


def _check_listing(pages: Sequence[S3Exchange], writes: Sequence[S3Exchange], findings: Findings) -> None:
    existing, entries = _existing(writes, pages[0]), _entries(pages)
    listed = [entry.id for entry in entries]
    for version in sorted({*existing, *listed}):
        count, expected = listed.count(version), int(version in existing)
        causes = [write for write in writes if version in (write.reply.version, write.request.version)]
        causes = [write for write in causes if write.precedes(pages[0])]
        reason = f"version {version} is listed {count} times instead of {expected}"
        if not findings.check(_promise(*causes[:1]), count == expected, reason, *causes, *pages):
            return
    _check_order(pages, existing, findings)


def _check_order(pages: Sequence[S3Exchange], existing: Versions, findings: Findings) -> None:
    entries = _entries(pages)
    for entry in entries:
        if entry.is_marker != (existing[entry.id].request.action in DELETES):
            findings.violate("delete-markers", f"{entry.id} is listed as the wrong kind", existing[entry.id], *pages)
    for upper, lower in combinations(entries, 2):
        pair = existing[upper.id], existing[lower.id]
        if upper.is_marker == lower.is_marker and (lower.is_latest or pair[0].precedes(pair[1])):
            reason = f"a version is listed before {'the latest' if lower.is_latest else 'a newer'} one"
            findings.violate(_promise(*pair), reason, *pair, *pages)
    latest = [existing[entry.id] for entry in entries if entry.is_latest]
    if entries and len(latest) != 1:
        findings.violate("version-order", f"{len(latest)} versions are marked as the latest", *pages)
    elif newer := [write for write in existing.values() if latest[0].precedes(write)]:
        findings.violate(_promise(*latest, newer[0]), "the older version is the latest", *latest, newer[0], *pages)


def _check_read(
    read: S3Exchange, writes: Sequence[S3Exchange], quiet: Sequence[Sequence[S3Exchange]], findings: Findings
) -> None:
    existing = _existing(writes, read)
    if made := existing.get(read.request.version):
        reason = "the version is not read as it was written"
        findings.check(_promise(made), _returns(read, made, writes), reason, made, read)
    if read.request.version:
        return
    for pages in quiet:
        latest = [existing[entry.id] for entry in _entries(pages) if entry.is_latest and entry.id in existing]
        if len(latest) == 1 and pages[-1].precedes(read) and _is_quiet(writes, pages[0], read):
            last = [write for write in writes if write.precedes(read)][-1]
            reason = "the read does not agree with the version that is listed as the latest"
            findings.check(_promise(last), _returns(read, latest[0], writes), reason, *latest, last, *pages, read)


def _returns(read: S3Exchange, write: S3Exchange, writes: Sequence[S3Exchange]) -> bool:
    if write.request.action in DELETES:
        return read.is_missing
    if read.request.action == "HeadObject" or read.request.range:
        # An ETag that no write got says nothing about the version; it breaks one-etag.
        others = {each.reply.etag for each in writes} - {write.reply.etag, ""}
        return read.is_ok and read.reply.etag not in others
    return read.reply.digest == body_digest(write.request.body)
