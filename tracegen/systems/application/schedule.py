"""A schedule: what one client does, and which faults its requests meet. No I/O.

The text form, which `--replay` takes, has the stage and then each injection:

    write; applied-500 at writer:PutObject:log/*.json:1 with write+compact
    compact; late at writer:DeleteObject:lock:1 with write after rival:PutObject:lock:1
    write after 9 own writes; hold at writer:PutObject:head:1 with write
"""

import re
from collections.abc import Collection
from typing import Final, NamedTuple
from urllib.parse import unquote

from checker.verdict.scope import counted
from tracegen.core.errors import HarnessError
from tracegen.faults.s3 import FAULTS
from tracegen.systems.application.naming import RequestName

WRITE: Final = "write"
READ: Final = "read"
REMOVE: Final = "remove"
SET_UP: Final = "set_up"
WRITER: Final = "writer"
READER: Final = "reader"
RIVAL: Final = "rival"
Steps = tuple[str, ...]
"""The things that a client does in turn. Each is `WRITE`, `READ`, `REMOVE`, `SET_UP` or a maintenance task."""
EARLIER_WRITES: Final = 2
"""The usual number of writes before a schedule's faults, so that there is something to lose and to compact."""
Part = tuple[int, str]
"""A removable part of a schedule: an injection's index, and a step of its window or "" for the injection itself."""

_NAME: Final = r"\w+:\w+:[^\s:]*:[1-9]\d{0,8}"
_STAGE: Final = re.compile(r"(\S+)(?: after (\d{1,4}) (own )?writes?( and maintenance)?)?")
_INJECTION: Final = re.compile(rf"(\S+) at ({_NAME})(?: with (\S+))?(?: after ({_NAME}))?")


class Stage(NamedTuple):
    """A point in the application's life, and the steps that the client under test, the *subject*, takes there.

    Attributes:
        earlier_writes: The number of writes between the set-up and the steps. They meet no faults.
        is_own: Whether the subject itself makes the earlier writes, so that it may remember something of them.
        is_maintained: Whether the maintenance runs after the earlier writes.
    """

    steps: Steps
    earlier_writes: int = EARLIER_WRITES
    is_own: bool = False
    is_maintained: bool = False

    def __str__(self) -> str:
        is_usual = self in (CREATION, Stage(self.steps))
        earlier = f" after {self.earlier_writes} {'own ' * self.is_own}writes{' and maintenance' * self.is_maintained}"
        return "+".join(self.steps) + ("" if is_usual else earlier)

    @property
    def client(self) -> str:
        """The name of the subject."""
        return READER if self.steps == (READ,) else WRITER

    def in_words(self) -> str:
        """Return the stage as a sentence for a report."""
        work = counted(self.earlier_writes, "write") + " and the maintenance" * self.is_maintained
        earlier = f"After {work} by {'itself' if self.is_own else 'another client'}"
        start = "In an empty bucket" if self == CREATION else earlier if self.earlier_writes else "Before any write"
        return f"{start}, the {self.client} {_verbs(self.steps)}."


CREATION: Final = Stage((SET_UP,), 0)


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
            text += f" {'Then' if fault.ends_subject else 'Meanwhile'} a rival {_verbs(self.window)}."
        if fault.effect == "hold" and self.request.client == RIVAL:
            text += " Meanwhile the first client continues."
        if fault.effect == "late":
            when = f"after the {_request_words(self.lands_after)}" if self.lands_after else "when all calls have ended"
            text += f" The request is applied {when}."
        return text


class Schedule(NamedTuple):
    """A stage, and the faults to inject while its subject takes its steps."""

    stage: Stage
    injections: tuple[Injection, ...] = ()

    def __str__(self) -> str:
        return "; ".join(map(str, [self.stage, *self.injections]))

    def in_words(self) -> list[str]:
        """Return a text for the stage, and one for each injection."""
        return [self.stage.in_words(), *(each.in_words() for each in self.injections)]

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
        return Schedule(self.stage, tuple(kept))


def parse_schedule(text: str) -> Schedule:
    """Return the schedule with this text form. Raises HarnessError if the text is malformed."""
    stage, *others = (" ".join(part.split()) for part in text.split(";"))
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
    return Schedule(_parse_stage(stage), tuple(injections))


def _parse_stage(text: str) -> Stage:
    if text == SET_UP:
        return CREATION
    if not (found := _STAGE.fullmatch(text)) or SET_UP in found[1].split("+"):
        form = "STEP+STEP [after N [own] writes [and maintenance]]"
        raise HarnessError(f"the schedule has the stage {text!r}; use {SET_UP}, or {form}")
    return Stage(tuple(found[1].split("+")), int(found[2] or EARLIER_WRITES), bool(found[3]), bool(found[4]))


def _parse_name(text: str) -> RequestName:
    client, operation, pattern, occurrence = text.split(":")
    return RequestName(client, operation, unquote(pattern), int(occurrence))


def _request_words(name: RequestName) -> str:
    ordinal = {1: "first", 2: "second", 3: "third"}.get(name.occurrence)
    request = f"{ordinal} {name.operation}" if ordinal else f"{name.operation} number {name.occurrence}"
    return f"{name.client}'s {request}" + (f" of {name.pattern}" if name.pattern else "")


def _verbs(steps: Steps) -> str:
    verbs = {WRITE: "writes", READ: "reads", REMOVE: "removes a value"}
    return ", then ".join(verbs.get(step, f"runs {step}") for step in steps)
