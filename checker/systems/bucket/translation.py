"""Translates a bucket's log into the steps of spec/s3/S3LogTrace.tla. Only TLC decides whether they are allowed.

Keys and ids become numbers, and an ETag becomes a body. A DeleteObjects becomes one call for each entry. A range
read becomes a HEAD, so its bytes are not checked. The store is trusted with a request that the spec leaves out. If such
a request has written something, it becomes an unconditional write, so that later reads can still be checked.
"""

from collections import Counter
from collections.abc import Iterator
from heapq import merge
from itertools import count, islice
from typing import Final, NamedTuple

from checker.systems.bucket.calls import Call, calls_of
from checker.systems.bucket.log import LIFECYCLE, BucketLog, Execute, GiveUp, Invoke, Reply, Request, Return, Signal
from checker.tla.literals import literal

_NO_BODY: Final = (0,)
_WRONG_BODY: Final = (-1,)
_READS: Final = ("GetObject", "HeadObject")
_ERROR_ACTIONS: Final = {200: "ErrorIn200", 500: "ServerError", 503: "SlowDown"}
_DENIALS: Final = ("AccessDenied", "ExpiredToken")
_Target = tuple[str, str]
"""An element of `Request.targets`."""
_CallEvent = Invoke | Execute | Return | GiveUp


class S3LogStep(NamedTuple):
    """An element of `Steps` in S3Logs.tla, and the event that it stands for."""

    text: str
    event: _CallEvent


class Translation:
    """A bucket's log in the terms of the spec. The constructor raises CannotCheck if the log is malformed.

    Attributes:
        state: The state of the store, "versioned" or "unversioned".
        objects: The initial body of each key, as a TLA+ sequence.
        unspecified: The number of requests with which the store was trusted, by kind.
    """

    def __init__(self, log: BucketLog) -> None:
        self.calls = calls_of(log)
        self.state = "versioned" if log.is_versioned else "unversioned"
        self._keys = {key: number for number, key in enumerate(sorted(set(self._names(log))), 1)}
        self._numbers: dict[tuple[str, str], int] = {}
        self._digests = dict.fromkeys(log.objects.values(), "")  # by ETag; "" until the bytes have been seen
        self._joined: dict[str, tuple[int, ...]] = {}  # the bodies of completed uploads, by ETag
        self._completions: dict[str, int] = {}  # the call that completed each upload
        self._positions: dict[tuple[str, str, str], str] = {}  # the last listed key, by client, prefix and token
        self._after: dict[int, str] = {}
        self._slots: dict[int, dict[_Target, int]] = {}  # the spec's calls for each call in flight
        self._learn_etags(log)
        self._gaps = {number: gap for number, call in self.calls.items() if (gap := self._gap(call))}
        self.unspecified = Counter(self._gaps.values())
        self.objects = literal([self._body(log.objects[key]) if key in log.objects else _NO_BODY for key in self._keys])
        self.steps = list(self._steps([event for event in log.events if not isinstance(event, Signal)]))

    def _names(self, log: BucketLog) -> Iterator[str]:
        """Yield every key and common prefix that can exist."""
        requests = [call.request for call in self.calls.values()]
        keys = {*log.objects, *(key for each in requests for key in (each.key, each.source, *each.keys))}
        yield from keys
        yield from (_common_prefix(each, key) for each in set(requests) if each.delimiter for key in keys)

    def _learn_etags(self, log: BucketLog) -> None:
        for event in log.events:
            if isinstance(event, Execute) and event.reply.is_ok:
                request, etag = self.calls[event.call].request, event.reply.etag
                if request.operation == "PutObject":
                    self._digests[etag] = "" if request.unspecified else request.digest
                elif request.parts:
                    self._completions.setdefault(request.upload, event.call)
                    self._joined[etag] = tuple(self._number("part", part) for _, part in request.parts)

    def _gap(self, call: Call) -> str:
        """Return the kind of a request that the spec leaves out, or "" if the spec covers the request."""
        request, name = call.request, call.request.operation
        etag = call.execute.reply.etag if call.execute else ""
        if request.unspecified == "operation" or name == "UploadPartCopy":
            return name
        if request.unspecified:
            return f"{name} with {request.unspecified}"
        if request.versions and self.state == "unversioned":
            return f"{name} of a version in a bucket without versioning"
        if request.if_none_match and (request.if_match or (request.if_none_match == "*") == (name in _READS)):
            return f"{name} with an unusual If-None-Match"
        if request.range and call.reply.status == 416:
            return f"{name} beyond the object's end"
        is_of_upload = any(self.calls[each].request.key == request.source for each in self._completions.values())
        if name == "CopyObject" and etag and (is_of_upload or etag not in self._digests) and etag not in self._joined:
            return f"{name} that changes the ETag"
        return f"repeated {name}" if self._is_repeated_completion(call) else ""

    def _is_repeated_completion(self, call: Call) -> bool:
        is_completion = call.has_succeeded and bool(call.request.parts)
        return is_completion and self._completions[call.request.upload] != call.invoke.call

    def _is_trusted(self, call: Call) -> bool:
        """Return whether the spec leaves a request out, and the request has written nothing."""
        has_written = call.has_succeeded and (call.request.written_keys or call.request.operation == "UploadPartCopy")
        return call.invoke.call in self._gaps and (not has_written or self._is_repeated_completion(call))

    def _steps(self, events: list[_CallEvent]) -> Iterator[S3LogStep]:
        last = {event.call: event for event in events}
        for event in events:
            call = self.calls[event.call]
            if isinstance(event, Invoke):
                self._begin(call)
            elif isinstance(event, Return) and event.reply.token:
                listed = (*dict(event.reply.entries), *event.reply.prefixes, self._after[event.call])
                self._positions[call.invoke.client, call.request.key, event.reply.token] = max(listed)
            is_over = event is last[event.call] and call.end is not None
            for target, slot in self._slots[event.call].items():
                actions = list(self._actions(call, event, target, is_over))
                if is_over and "Return" not in dict(actions):
                    actions.append(("Forget", ""))
                yield from (S3LogStep(f'<<"{name}",{slot}{value and ","}{value}>>', event) for name, value in actions)
            if is_over:
                del self._slots[event.call]

    def _begin(self, call: Call) -> None:
        """Give a call the lowest free numbers, so that logs have many steps in common, and resolve its token."""
        request = call.request
        used = {slot for slots in self._slots.values() for slot in slots.values()}
        free = islice((slot for slot in count(1) if slot not in used), len(request.targets))
        self._slots[call.invoke.call] = dict(zip(request.targets, free, strict=True))
        token = call.invoke.client, request.key, request.token or request.after
        self._after[call.invoke.call] = self._positions.get(token, request.after)

    def _actions(self, call: Call, event: _CallEvent, target: _Target, is_over: bool) -> Iterator[tuple[str, str]]:
        """Yield the name and the argument of each action that an event means for one of the request's targets."""
        is_list, (key, version) = call.request.operation == "ListObjects", target
        match event:
            case Invoke():
                text = self._request(call, key)
                text = f"OfVersion({self._version(key, version)},{text})" if version else text
                yield "Invoke", ("[gets409 |-> TRUE] @@ " if call.reply.status == 409 else "") + text
            case GiveUp(cause="error", reply=Reply(code=code)) if code in _DENIALS:
                yield from (("Deny", ""), ("Discard", ""))
            case GiveUp(cause="error", reply=error):
                yield _ERROR_ACTIONS.get(error.status if error else 0, "Forbidden"), ""
            case GiveUp():
                yield "TruncatedBody" if event.cause == "truncated" else "Disconnect", ""
            case _ if key in call.reply.failed or (event.reply.status in _ERROR_ACTIONS and not event.reply.is_ok):
                if isinstance(event, Return):
                    yield "PartialDelete" if call.reply.failed else _ERROR_ACTIONS[event.reply.status], ""
            case Execute() if call.invoke.client == LIFECYCLE:
                yield "ExpireUpload", self._reply(call, event.reply, target)
            case Execute():
                action = "Trust" if self._is_trusted(call) else "LandLate" if is_over else "Execute"
                yield action, self._reply(call, call.reply if is_list and call.reply.is_ok else event.reply, target)
            case Return():
                if is_list and not call.execute and event.reply.is_ok:
                    yield "ShortPage", self._reply(call, event.reply, target)
                yield "Return", self._reply(call, event.reply, target)

    def _request(self, call: Call, key: str) -> str:
        request = call.request
        text = self._unconditional(call, self._keys[key])
        if call.invoke.call in self._gaps and call.execute:
            return text
        for field, etag in {"sourceIs": request.source_if_match, "sourceIsNot": request.source_if_none_match}.items():
            text = f"{literal({field: self._body(etag)})} @@ {text}" if etag else text
        if etag := request.if_match or request.if_none_match:
            condition = ("If-Match" if request.if_match else "If-None-Match") + (": *" if etag == "*" else "")
            return f"{literal({'condition': condition, 'etag': self._body(etag)})} @@ {text}"
        return text

    def _unconditional(self, call: Call, key: int) -> str:
        request, etag = call.request, call.execute.reply.etag if call.execute else ""
        fields: dict[str, object] = {"upload": self._number("upload", request.upload)} if request.upload else {}
        match request.operation:
            case "GetObject" if request.range:
                return f"HeadOf({key})"
            case "DeleteObjects":
                return f"Delete({key})"
            case "ListObjects":
                return self._list(request, self._after[call.invoke.call])
            case "CopyObject" if call.invoke.call not in self._gaps:
                return f"Copy({self._keys[request.source]},{key})"
            case "PutObject" | "CopyObject":
                return f"{_copy_field(request)}Put({key},{literal(self._body(etag))})"
            case "UploadPart" | "UploadPartCopy":
                upload, body = self._number("upload", request.upload), self._number("part", etag)
                return f"{_copy_field(request)}Part({key},{upload},{request.part},<<{body}>>)"
            case "CompleteMultipartUpload":
                fields["parts"] = [{"number": n, "etag": [self._number("part", part)]} for n, part in request.parts]
        return (f"{literal(fields)} @@ " if fields else "") + f"Plain({literal(request.operation)},{key})"

    def _list(self, request: Request, after: str) -> str:
        keys = {key: number for key, number in self._keys.items() if key.startswith(request.key)}
        position = sum(key <= after for key in self._keys)
        text = f"List({min(keys.values())}..{max(keys.values())},{position},{min(request.limit, len(keys))})"
        common = [[number, self._keys[name]] for key, number in keys.items() if (name := _common_prefix(request, key))]
        return f"{literal({'common': {'#map': common}})} @@ {text}" if common else text

    def _reply(self, call: Call, reply: Reply, target: _Target) -> str:
        if not reply.is_ok or self._is_trusted(call):
            return f"Code({reply.status})"
        body = literal(self._body(reply.etag))
        match call.request.operation:
            case "GetObject" if not call.request.range:
                digest = self._digests[reply.etag] = self._digests.get(reply.etag) or reply.digest
                return f"Got({body},{body if digest == reply.digest else literal(_WRONG_BODY)})"
            case "GetObject" | "HeadObject":
                return f"Tagged({body})"
            case "PutObject" | "CopyObject" | "CompleteMultipartUpload":
                return f"Wrote({body},{self._new_version(call, target[0])})"
            case "DeleteObject" | "DeleteObjects":
                return "Code(204)" if target[1] else f"Deleted({self._new_version(call, target[0])})"
            case "UploadPart" | "UploadPartCopy":
                return f"Tagged(<<{self._number('part', reply.etag)}>>)"
            case "CreateMultipartUpload":
                return literal({"status": reply.status, "upload": self._number("upload", reply.upload)})
            case "ListObjects":
                objects = [(key, self._body(etag)) for key, etag in reply.entries]
                listed = merge(objects, [(prefix, _NO_BODY) for prefix in reply.prefixes])
                entries = [{"key": self._keys.get(key, 0), "etag": etag} for key, etag in listed]
                return literal({"status": reply.status, "entries": entries, "truncated": reply.is_truncated})
        return f"Code({reply.status})"

    def _new_version(self, call: Call, key: str) -> int:
        """Return the id of the version that a write has created, or an unused one if the log does not name it."""
        if self.state == "unversioned":
            return 0
        named = dict(call.execute.reply.versions if call.execute else ())
        return self._version(key, named.get(key, f"of call {call.invoke.call}"))

    def _version(self, key: str, version: str) -> int:
        """Return the number of a version. A store's ids need only be unique within a key, but the spec's are unique."""
        return self._number(f"version of {key}", version)

    def _number(self, kind: str, name: str) -> int:
        return self._numbers.setdefault((kind, name), len(self._numbers) + 1)

    def _body(self, etag: str) -> tuple[int, ...]:
        return self._joined.get(etag) or (self._number("object", etag),)


def _copy_field(request: Request) -> str:
    """Return the field that marks a copy which is replayed as an upload, so that ErrorIn200 still applies to it."""
    return "[source |-> 0] @@ " if request.source else ""


def _common_prefix(request: Request, key: str) -> str:
    """Return the common prefix under which a list shows a key, or "" if there is none."""
    if not request.delimiter or not key.startswith(request.key):
        return ""
    name, delimiter, _ = key.removeprefix(request.key).partition(request.delimiter)
    return request.key + name + delimiter if delimiter else ""
