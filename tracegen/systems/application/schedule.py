"""A schedule: what one client does, and which faults its requests meet. No I/O.

The text form, which `--replay` takes, has the subject and then each injection:

    write; applied-500 at writer:PutObject:log/*.json:1 with write+compact
    compact; late at writer:DeleteObject:lock:1 with write after rival:PutObject:lock:1
"""

import re
from collections.abc import Collection
from typing import Final, NamedTuple
from urllib.parse import unquote

from tracegen.core.errors import HarnessError
from tracegen.systems.application.faults import FAULTS
from tracegen.systems.application.naming import RequestName

WRITE: Final = "write"
READ: Final = "read"
WRITER: Final = "writer"
READER: Final = "reader"
RIVAL: Final = "rival"
Steps = tuple[str, ...]
"""The things that a client does in turn. Each is `WRITE`, `READ`, or the name of a maintenance task."""
Part = tuple[int, str]
"""A removable part of a schedule: an injection's index, and a step of its window or "" for the injection itself."""

_NAME: Final = r"\w+:\w+:[^\s:]*:[1-9]\d{0,8}"
_INJECTION: Final = re.compile(rf"(\S+) at ({_NAME})(?: with (\S+))?(?: after ({_NAME}))?")


class Injection(NamedTuple):
    """A fault at a request.

    Attributes:
        window: The rival's steps while the request or its response is held back. If the request is late, the rival
            begins when the subject has ended.
        lands_after: The request after which a late request is applied, or None for the end of the rival's steps.
    """

    request: RequestName
    fault: str
    window: Steps = ()
    lands_after: RequestName | None = None

    def __str__(self) -> str:
        window = f" with {'+'.join(self.window)}" if self.window else ""
        return f"{self.fault} at {self.request}{window}" + (f" after {self.lands_after}" if self.lands_after else "")

    def in_words(self) -> str:
        """Return the injection as a few sentences for a report."""
        fault = FAULTS[self.fault]
        text = f"The {_request_words(self.request)} {fault.words}."
        if self.window:
            text += f" {'Then' if fault.effect in ('kill', 'late') else 'Meanwhile'} a rival {_verbs(self.window)}."
        if fault.effect == "hold" and self.request.client == RIVAL:
            text += " Meanwhile the first client continues."
        if fault.effect == "late":
            when = f"after the {_request_words(self.lands_after)}" if self.lands_after else "when all calls have ended"
            text += f" The request is applied {when}."
        return text


class Schedule(NamedTuple):
    """The steps of the client under test, which are called the subject, and the faults to inject meanwhile."""

    subject: Steps
    injections: tuple[Injection, ...] = ()

    def __str__(self) -> str:
        return "; ".join(["+".join(self.subject), *map(str, self.injections)])

    @property
    def client(self) -> str:
        """The name of the client that executes the subject."""
        return READER if self.subject == (READ,) else WRITER

    def in_words(self) -> list[str]:
        """Return a text for the subject, and one for each injection."""
        return [f"The {self.client} {_verbs(self.subject)}.", *(each.in_words() for each in self.injections)]

    def parts(self) -> list[Part]:
        """Return the parts that shrinking may remove."""
        return [(index, step) for index, each in enumerate(self.injections) for step in ("", *each.window)]

    def reduced_to(self, parts: Collection[Part]) -> "Schedule":
        """Return the schedule with only these parts. A window whose fault is removed merely holds its request."""
        kept = []
        for index, each in enumerate(self.injections):
            window = tuple(step for step in each.window if (index, step) in parts)
            if (index, "") in parts:
                kept.append(each._replace(window=window))
            elif window:
                kept.append(Injection(each.request, "hold", window))
        return Schedule(self.subject, tuple(kept))


def parse_schedule(text: str) -> Schedule:
    """Return the schedule with this text form. Raises HarnessError if the text is malformed."""
    subject, *others = (" ".join(part.split()) for part in text.split(";"))
    injections = []
    for part in others:
        found = _INJECTION.fullmatch(part)
        if not found:
            raise HarnessError(
                f"the schedule has {part!r}; use FAULT at CLIENT:OPERATION:KEY:N [with STEP+STEP] [after REQUEST]"
            )
        fault, request, window, after = found.groups()
        if fault not in FAULTS:
            raise HarnessError(f"the schedule has the fault {fault!r}; use one of {', '.join(FAULTS)}")
        steps = tuple(window.split("+")) if window else ()
        injections.append(Injection(_parse_name(request), fault, steps, _parse_name(after) if after else None))
    return Schedule(tuple(subject.split("+")), tuple(injections))


def _parse_name(text: str) -> RequestName:
    client, operation, pattern, occurrence = text.split(":")
    return RequestName(client, operation, unquote(pattern), int(occurrence))


def _request_words(name: RequestName) -> str:
    ordinal = {1: "first", 2: "second", 3: "third"}.get(name.occurrence)
    request = f"{ordinal} {name.operation}" if ordinal else f"{name.operation} number {name.occurrence}"
    return f"{name.client}'s {request}" + (f" of {name.pattern}" if name.pattern else "")


def _verbs(steps: Steps) -> str:
    return ", then ".join(f"{step}s" if step in (WRITE, READ) else f"runs {step}" for step in steps)
