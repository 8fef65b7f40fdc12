"""The promises that applications rely on when they store data in S3. A few requests can disprove each."""

from collections import Counter
from typing import Final, NamedTuple

from checker.systems.s3.calls import S3Exchange


class S3Promise(NamedTuple):
    """A promise of S3: a sentence for operators, and the theorem of spec/s3/S3Promises.tla that implies it."""

    statement: str
    theorem: str


PROMISES: Final = {
    "read-after-write": S3Promise(
        "A read returns the last acknowledged write, or a concurrent one.", "AReadSeesEarlierWritesAndDeletes"
    ),
    "read-after-delete": S3Promise(
        "A read that begins after a delete was acknowledged does not find the deleted object.",
        "AReadSeesEarlierWritesAndDeletes",
    ),
    "monotonic-reads": S3Promise(
        "Once a read has returned an object, no later read returns an older one.", "ReadsNeverGoBackInTime"
    ),
    "linearizable-reads": S3Promise(
        "One order of a key's writes and deletes agrees with real time and with every read.", "EachKeyIsLinearizable"
    ),
    "whole-bodies": S3Promise(
        "A read returns all the bytes of one write, even while the object is overwritten.",
        "AReadReturnsOneWholeObjectWithItsEtag",
    ),
    "exact-ranges": S3Promise(
        "A range read returns exactly the requested bytes of one write.", "ARangeHasExactlyTheRequestedBytes"
    ),
    "conditional-reads": S3Promise(
        "A read with If-Match returns that object, and is refused only if the object is gone.",
        "AConditionalReadReturnsNoOtherObject",
    ),
    "list-after-write": S3Promise(
        "A list shows the last acknowledged write of each key, or a concurrent one.", "AListSeesEarlierWritesAndDeletes"
    ),
    "list-after-delete": S3Promise(
        "A list that begins after a delete was acknowledged does not show the deleted object.",
        "AListSeesEarlierWritesAndDeletes",
    ),
    "paged-lists": S3Promise(
        "The pages of ListObjectsV2 respect max-keys, and have each key or common prefix once.",
        "PagesHaveEachKeyOnceAndInOrder",
    ),
    "paged-lists-v1": S3Promise("The pages of the older ListObjects do so, too.", "PagesHaveEachKeyOnceAndInOrder"),
    "sorted-lists": S3Promise(
        "Keys are listed in the order of their UTF-8 bytes, from wherever a list starts.",
        "PagesHaveEachKeyOnceAndInOrder",
    ),
    "bulk-deletes": S3Promise(
        "DeleteObjects deletes every key that it reports as deleted.", "AReadSeesEarlierWritesAndDeletes"
    ),
    "one-creator": S3Promise(
        "Of the clients that create a key with If-None-Match: *, only one succeeds.", "OnlyOneClientCreatesAKey"
    ),
    "one-successor": S3Promise(
        "Of the clients that replace an object with If-Match, only one succeeds.", "OnlyOneClientReplacesAnObject"
    ),
    "one-completion": S3Promise(
        "Of the multipart uploads that are completed on the same condition, only one succeeds.",
        "OnlyOneClientCreatesAKey",
    ),
    "slow-bodies": S3Promise(
        "A condition still holds when the write takes effect, however slowly the body was sent.",
        "EachKeyIsLinearizable",
    ),
    "justified-refusals": S3Promise(
        "A write gets 412 only if its condition is false, and 409 only if another write interferes.",
        "ARefusalHasItsReason",
    ),
    "linearizable-conditions": S3Promise(
        "One order of a key's writes also explains which conditions held and which did not.", "EachKeyIsLinearizable"
    ),
    "refused-without-effect": S3Promise(
        "A write that is refused for its condition or its checksum changes nothing.", "ARefusedWriteHasNoEffect"
    ),
    "atomic-uploads": S3Promise(
        "Nothing of a multipart upload is visible until it is completed, and then exactly its parts.",
        "AnUploadAppearsAllAtOnce",
    ),
    "aborted-uploads": S3Promise(
        "An aborted upload accepts no more parts, and cannot be completed.", "AnAbortedUploadIsOver"
    ),
    "listed-uploads": S3Promise(
        "An upload is listed from its creation until it is completed or aborted.", "ExactlyTheOpenUploadsAreListed"
    ),
    "whole-copies": S3Promise(
        "A copy has the bytes of its source, and keeps them when the source changes.", "ACopyHasTheBodyOfItsSource"
    ),
    "part-copies": S3Promise(
        "A part made by UploadPartCopy has the bytes of its source.", "ACopyHasTheBodyOfItsSource"
    ),
    "one-etag": S3Promise(
        "Writes, reads and lists report the same ETag for an object, and another for other bytes.",
        "AReadReturnsOneWholeObjectWithItsEtag",
    ),
    "content-md5": S3Promise(
        "A body that does not match its Content-MD5 is refused.", "ADamagedOrPartialBodyIsNeverStored"
    ),
    "checksums": S3Promise(
        "A body that does not match its x-amz-checksum-sha256 is refused, and a read reports the true one.",
        "ADamagedOrPartialBodyIsNeverStored",
    ),
    "kept-metadata": S3Promise(
        "User metadata and content headers come back as they were written.", "AReadReturnsOneWholeObjectWithItsEtag"
    ),
    "version-order": S3Promise(
        "Every write makes a version that stays readable, and versions are listed newest first.",
        "VersionsAreListedNewestFirst",
    ),
    "delete-markers": S3Promise(
        "A delete adds a marker that hides the object, and deleting the marker restores the object.",
        "ADeleteMarkerKeepsTheVersionsBelowIt",
    ),
    "broken-connections": S3Promise(
        "A write whose connection breaks in mid-body changes nothing.", "ADamagedOrPartialBodyIsNeverStored"
    ),
    "durable-writes": S3Promise(
        "Acknowledged writes and deletes survive the faults that were injected.", "OnlyRequestsChangeTheStore"
    ),
}


class Violation(NamedTuple):
    """A breach of a promise: the reason, and the calls that show it, in the order in which they were sent."""

    reason: str
    calls: tuple[S3Exchange, ...]


class Findings:
    """The accumulated results of checking S3's promises. Each mapping is keyed by the name of a promise.

    Attributes:
        held: The number of observations in which the promise held.
        broken: The number of violations.
        smallest: The violation with the fewest calls.
        not_offered: The evidence that the store lacks a feature which the promise needs.
        undecided: The reason why the check gave up.
        broken_folders: The folders that have any violation.
    """

    def __init__(self) -> None:
        self.held: Counter[str] = Counter()
        self.broken: Counter[str] = Counter()
        self.smallest: dict[str, Violation] = {}
        self.not_offered: dict[str, str] = {}
        self.undecided: dict[str, str] = {}
        self.broken_folders: set[str] = set()

    def check(self, promise: str, holds: bool, reason: str, *calls: S3Exchange) -> bool:
        """Record that a promise held or was violated, and return `holds`. `reason` and `calls` describe a violation."""
        if holds:
            self.held[promise] += 1
        else:
            self.violate(promise, reason, *calls)
        return holds

    def violate(self, promise: str, reason: str, *calls: S3Exchange) -> None:
        """Count a violation of a promise, and keep it as the example if it has fewer calls than any before.

        At least one call is required. The folder's prefix is removed from the keys that `reason` quotes.
        """
        self.broken[promise] += 1
        self.broken_folders.add(calls[0].folder)
        ordered = tuple(sorted(set(calls), key=lambda call: (call.invoke_us, str(call.id))))
        if promise not in self.smallest or len(ordered) < len(self.smallest[promise].calls):
            self.smallest[promise] = Violation(reason.replace(f"'{calls[0].folder}/", "'"), ordered)
