"""Groups the events of a bucket's log by call, and puts requests and replies into words."""

from dataclasses import dataclass
from typing import Final

from checker.errors import CannotCheck
from checker.systems.bucket.log import BucketLog, Execute, GiveUp, Invoke, Reply, Request, Return, Signal
from checker.verdict.scope import counted

ETAG_CHARACTERS: Final = 6
_VERBS: Final = {
    "GetObject": "GET",
    "HeadObject": "HEAD",
    "PutObject": "PUT",
    "DeleteObject": "DELETE",
    "ListObjects": "LIST",
}


@dataclass(slots=True)
class Call:
    """The events of one request. An event that never happened is None."""

    invoke: Invoke
    execute: Execute | None = None
    end: Return | GiveUp | None = None

    @property
    def request(self) -> Request:
        return self.invoke.request

    @property
    def reply(self) -> Reply:
        """The reply that the client received, or else that of the store. Without either, its status is 0."""
        if isinstance(self.end, Return):
            return self.end.reply
        return self.execute.reply if self.execute else Reply(0)

    @property
    def has_succeeded(self) -> bool:
        """Whether the store has executed the request successfully, whatever the client has learned."""
        return self.execute is not None and self.execute.reply.is_ok

    @property
    def has_fault(self) -> bool:
        """Whether a fault was injected at any event of the call."""
        return any(event and event.fault for event in (self.invoke, self.execute, self.end))


def calls_of(log: BucketLog) -> dict[int, Call]:
    """Return the calls of a log by number. Raises CannotCheck if an event is repeated or precedes its request."""
    calls: dict[int, Call] = {}
    for event in log.events:
        if isinstance(event, Signal):
            continue
        match event, calls.get(event.call):
            case Invoke() as invoke, None:
                calls[event.call] = Call(invoke)
            case Execute() as execute, Call(execute=None) as call:
                call.execute = execute
            case Return() | GiveUp() as end, Call(end=None) as call:
                call.end = end
            case _:
                raise CannotCheck(f"the {type(event).__name__} of call {event.call} is repeated or has no request")
    return calls


def describe_request(request: Request) -> str:
    """Return a request in a few words, such as "PUT lock (If-None-Match: *)"."""
    first, *others = request.keys or (request.key,)
    parts = (
        _VERBS.get(request.operation, request.operation),
        f"{request.source} to" if request.source else "",
        first,
        f"and {len(others)} more" if others else "",
        "(by version id)" if request.versions else "",
        f"(If-Match: {request.if_match[:ETAG_CHARACTERS]})" if request.if_match else "",
        f"(If-None-Match: {request.if_none_match[:ETAG_CHARACTERS]})" if request.if_none_match else "",
    )
    return " ".join(filter(None, parts))


def describe_reply(request: Request, reply: Reply) -> str:
    """Return the reply to a request in a few words, such as "412 PreconditionFailed" or "200, 3 entries"."""
    if reply.failed:
        return f"{reply.status}, but {counted(len(reply.failed), 'key')} not deleted"
    if reply.is_ok and request.operation == "ListObjects":
        entries = counted(len(reply.entries) + len(reply.prefixes), "entry", "entries")
        return f"{reply.status}, {entries}" + (", IsTruncated" if reply.is_truncated else "")
    return f"{reply.status} {reply.code}".strip()
