"""Has TLC replay the history of each folder against spec/s3/S3.tla: a second opinion that shares no rule with ours.

Keys, ids and the pieces of bodies become numbers, and an ETag becomes the body that it was acknowledged for. What the
spec abstracts from is left out: a range read is replayed as a HEAD, and headers, delimiters, pages of versions, lists
concurrent with writes, and errors other than a false condition or a missing object or upload are not replayed.
"""

import re
import shutil
import tempfile
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.support.resources import specs
from checker.systems.s3.calls import DELETES, LISTS, PUTS, READS, WRITES, Body, ListedItem, S3Exchange, body_digest
from checker.systems.s3.model import folders_of
from checker.tla import tlc
from checker.verdict import Status

SPEC: Final = specs() / "s3"
UNKNOWN_WRITES_MAX: Final = 3
"""The maximum number of writes of unknown outcome in a replayed folder. Each at least doubles TLC's search."""
HEAP_MB: Final = 1024
_CONFIG: Final = "INIT TraceInit NEXT TraceNext VIEW TraceView CONSTANTS Id = {} Call = {} AnyRequest = {}"
_UNWRITTEN: Final = "<<-1>>"


def replay(calls: Sequence[S3Exchange], tool: tlc.Tool, timeout_s: float) -> dict[str, Status]:
    """Have TLC replay S3 calls against spec/s3/S3.tla, and return the status of each folder, by name.

    A folder is "unchecked" if unknown outcomes prevent its replay, or if time ran out before TLC had accepted it.

    Raises:
        CannotCheck: TLC failed for a reason other than the timeout.
    """
    folders = {name: _Folder(own) for name, own in folders_of(calls).items() if name}
    chosen = {name: folder for name, folder in folders.items() if folder.is_replayable()}
    verdicts: dict[str, Status] = dict.fromkeys(folders, "unchecked")
    if not chosen or timeout_s <= 0:
        return verdicts
    with tempfile.TemporaryDirectory(prefix="s3-replay-") as scratch:
        module = _write_modules(list(chosen.values()), Path(scratch))
        outcome = tool.replay(module, [SPEC], HEAP_MB, timeout_s)
    if outcome.error is not None and not outcome.timed_out:
        raise CannotCheck(f"TLC could not replay the history: {outcome.error}")
    accepted = set(re.findall(r'"accepted", (\d+)', "\n".join(outcome.printed)))
    for number, name in enumerate(chosen, 1):
        verdicts[name] = "accepted" if str(number) in accepted else "unchecked" if outcome.timed_out else "refused"
    return verdicts


def _write_modules(folders: Sequence["_Folder"], directory: Path) -> Path:
    """Write the TLA+ modules and the configuration for a replay, and return the path of the main module.

    The histories are a definition, which TLC evaluates once; it would evaluate a constant at every use.
    """
    histories = _tuple(f"\n {folder.history()}" for folder in folders)
    text = f"---- MODULE S3Histories ----\nEXTENDS Integers, S3Requests\nHistories == {histories}\n====\n"
    (directory / "S3Histories.tla").write_text(text)
    keys = _set(range(1, 1 + max(len(folder.keys) for folder in folders)))
    (directory / "S3Trace.cfg").write_text(f"{_CONFIG} Key = {keys}\n")
    return Path(shutil.copy(SPEC / "S3Trace.tla", directory))


def _tuple(items: Iterable[object]) -> str:
    return f"<<{','.join(map(str, items))}>>"


def _set(items: Iterable[object]) -> str:
    return f"{{{','.join(map(str, items))}}}"


class _Folder:
    """A translator from the S3 calls of one folder to TLA+."""

    def __init__(self, calls: Sequence[S3Exchange]) -> None:
        self._calls = calls
        named = (call.request for call in calls if not call.request.action.startswith("List"))
        names = sorted({name for request in named for name in (request.key, request.source, *request.keys) if name})
        self.keys = {name: number for number, name in enumerate(names, 1)}
        self._numbers: dict[object, int] = {"": 0}
        self._writes = [call for call in calls if call.request.action in WRITES and call.outcome != "failed"]
        self._is_versioned = any(call.request.action == "ListObjectVersions" for call in calls)
        puts = [call for call in self._writes if call.request.body]
        self._by_digest = {body_digest(call.request.body): call.request.body for call in puts}
        reads = (call.reply for call in calls if call.reply.digest in self._by_digest)
        self._by_etag = {reply.etag: self._by_digest[reply.digest] for reply in reads}
        self._by_etag |= {call.reply.etag: call.request.body for call in puts if call.reply.etag}

    def is_replayable(self) -> bool:
        """Return whether TLC can replay this folder.

        It cannot if too many writes have an unknown outcome, or if a lost reply hides an id or an ETag that is needed.
        """
        unknown = {call.request.action for call in self._calls if call.outcome == "unknown"}
        lost_writes = sum(not call.is_ok for call in self._writes)
        lists_uploads = any(call.request.action == "ListMultipartUploads" for call in self._calls)
        if self._is_versioned and not all(
            call.is_ok and (call.reply.version or call.request.version) for call in self._writes
        ):
            return False
        if lists_uploads and "CreateMultipartUpload" in unknown:
            return False
        lost_keys = {call.request.key for call in self._writes if call.request.body and not call.reply.etag}
        seen = (entry for call in self._calls for entry in _objects_seen(call) if entry.key in lost_keys)
        return lost_writes <= UNKNOWN_WRITES_MAX and all(entry.etag in self._by_etag for entry in seen)

    def history(self) -> str:
        """Return the folder's calls as a TLA+ record, which is one element of `Histories` in S3Trace.tla.

        At equal times, invocations are ordered before returns.
        """
        pairs: list[str] = []
        events: list[tuple[int, bool, int]] = []
        for call in filter(self._is_replayed, self._calls):
            for key in call.request.keys or (call.request.key,):
                pairs.append("\n " + _tuple((self._request(call, self.keys.get(key, 0)), self._reply(call))))
                events.append((call.invoke_us, False, len(pairs)))
                if call.outcome != "unknown":
                    events.append((call.return_us, True, -len(pairs)))
        state = "versioned" if self._is_versioned else "unversioned"
        order = _tuple(event for _, _, event in sorted(events))
        return f'[state |-> "{state}", calls |-> {_tuple(pairs)},\n events |-> {order}]'

    def _is_replayed(self, call: S3Exchange) -> bool:
        request = call.request
        if call.outcome == "unknown":
            return request.action in WRITES or request.action == "AbortMultipartUpload"
        if call.outcome == "failed":
            return call.is_condition_false or call.is_missing or call.reply.code == "NoSuchUpload"
        if request.action in LISTS:
            return not request.delimiter and not any(call.overlaps(write) for write in self._writes)
        return not request.after and not call.reply.is_truncated

    def _number(self, name: object) -> int:
        return self._numbers.setdefault(name, len(self._numbers))

    def _body(self, body: Body | None) -> str:
        return _UNWRITTEN if body is None else _tuple(map(self._number, body))

    def _etag(self, etag: str) -> str:
        return self._body(self._by_etag.get(etag))

    def _request(self, call: S3Exchange, key: int) -> str:
        request = call.request
        text = self._list_request(call) if request.action.startswith("List") else self._key_request(call, key)
        if request.version:
            text = f"OfVersion({self._number(request.version)},{text})"
        if request.delivery == "damaged" and (request.checksum == "md5" or call.reply.sha256):
            text = f"Damaged({text})"
        if request.if_match:
            return f"IfMatch({self._etag(request.if_match)},{text})"
        return f"IfNoneMatch({text})" if request.if_none_match else text

    def _key_request(self, call: S3Exchange, key: int) -> str:
        request, upload = call.request, self._number(call.request.upload)
        match request.action:
            case "GetObject" if not request.range:
                return f"Get({key})"
            case "GetObject" | "HeadObject":
                return f"HeadOf({key})"
            case "PutObject":
                return f"Put({key},{self._body(request.body)})"
            case "CopyObject":
                return f"Copy({self.keys[request.source]},{key})"
            case "CreateMultipartUpload":
                return f"Create({key})"
            case "UploadPart":
                return f"Part({key},{upload},{request.part},{self._body(request.body)})"
            case "UploadPartCopy":
                return f"PartCopy({key},{upload},{request.part},{self.keys[request.source]})"
            case "CompleteMultipartUpload":
                return f"Complete({key},{upload},{_tuple(self._body((piece,)) for piece in request.body)})"
            case "AbortMultipartUpload":
                return f"Abort({key},{upload})"
            case _:
                return f"Delete({key})"

    def _list_request(self, call: S3Exchange) -> str:
        request = call.request
        prefix = _set(number for name, number in self.keys.items() if name.startswith(request.key))
        if request.action == "ListObjectVersions":
            return f"ListVersions({self.keys[request.key]})"
        if request.action == "ListMultipartUploads":
            return f"ListUploads({prefix})"
        return f"List({prefix},{sum(name <= request.after for name in self.keys)},{request.limit or len(self.keys)})"

    def _reply(self, call: S3Exchange) -> str:
        request, reply = call.request, call.reply
        if call.outcome == "unknown":
            return "Code(0)"
        if not call.is_ok:
            return f"Code({412 if call.is_condition_false and not call.is_missing else 404})"
        if request.action == "AbortMultipartUpload" or (request.action in DELETES and request.version):
            return "Code(204)"
        version = self._number(reply.version) if self._is_versioned else 0
        if request.action in WRITES:
            return f"Wrote({self._body(request.body)},{version})" if request.action in PUTS else f"Deleted({version})"
        if request.action == "GetObject" and not request.range:
            return f"Got({self._etag(reply.etag)},{self._body(self._by_digest.get(reply.digest))})"
        if request.action in READS or request.part:
            return f"Tagged({self._body(request.body) if request.part else self._etag(reply.etag)})"
        return f"[status |-> 200, {self._fields(call)}]"

    def _fields(self, call: S3Exchange) -> str:
        entries = call.reply.entries
        if call.request.action == "CreateMultipartUpload":
            return f"upload |-> {self._number(call.reply.upload)}"
        if call.request.action == "ListMultipartUploads":
            return f"uploads |-> {_set(self._number(entry.id) for entry in entries)}"
        if call.request.action in LISTS:
            listed = (f"[key |-> {self.keys.get(each.key, 0)}, etag |-> {self._etag(each.etag)}]" for each in entries)
            return f"entries |-> {_tuple(listed)}, truncated |-> {str(call.reply.is_truncated).upper()}"
        versions = _tuple(self._version(entry) for entry in entries if not entry.is_marker)
        markers = _tuple(self._version(entry) for entry in entries if entry.is_marker)
        latest = self._number(next((entry.id for entry in entries if entry.is_latest), ""))
        return f"versions |-> {versions}, markers |-> {markers}, latest |-> {latest}"

    def _version(self, entry: ListedItem) -> str:
        return f"[id |-> {self._number(entry.id)}, body |-> {'<<0>>' if entry.is_marker else self._etag(entry.etag)}]"


def _objects_seen(call: S3Exchange) -> Sequence[ListedItem]:
    if call.request.action in LISTS:
        return call.reply.entries
    return [ListedItem(call.request.key, call.reply.etag)] if call.request.action in READS and call.is_ok else []
