"""The prefixes that Docker Compose, kubectl and journalctl put before a program's lines, and their own lines."""

import re
from dataclasses import dataclass
from typing import Final

_ESCAPES: Final = r"(?:\r|\x1b\[[\d;]*+[A-Za-z])*+"
_SECONDS: Final = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d"
_ZONE: Final = r"(?:Z|[+-]\d\d:?\d\d)"
_RFC_3339: Final = rf"{_SECONDS}(?:\.\d++)?{_ZONE}"


@dataclass(frozen=True, slots=True)
class Prefix:
    """What a tool does to a log.

    Attributes:
        start: Matches the prefix of a line. Each named group becomes a reserved field, such as `$source`.
        own: Matches the start of a line that the tool itself has written.
        loss: Is found in a line by which the tool says that it has dropped some of the program's lines.
    """

    start: re.Pattern[str]
    own: re.Pattern[str]
    loss: re.Pattern[str] | None = None


PREFIXES: Final = {
    "compose": Prefix(
        re.compile(
            rf"{_ESCAPES}(?P<source>\w[\w.-]*+) ++\|{_ESCAPES}(?: |$)(?:\x1b\[0m)?"
            rf"(?:(?P<time>{_SECONDS}\.\d{{9}}{_ZONE})(?: |$))?"
        ),
        re.compile(
            rf"{_ESCAPES}(?:$|Attaching to |Gracefully [Ss]topping|Aborting on container exit|\[\+\] "
            rf"|(?:{_RFC_3339} )?[\w.-]++ (?:exited with code \d|has been recreated)"
            r"| (?:\S )?(?:Container|Network|Volume|Image) [^ ]++ ++[A-Z])"
        ),
    ),
    "kubectl": Prefix(
        re.compile(
            rf"(?=\[pod/|{_RFC_3339}(?: |$))(?:\[pod/(?P<source>[^/\] ]++)/(?P<container>[^/\] ]++)\](?: |$))?"
            rf"(?:(?P<time>{_RFC_3339})(?: |$))?"
        ),
        re.compile(r'Defaulted container "|Found \d+ pods, using pod/'),
    ),
    "journald": Prefix(
        re.compile(
            rf"{_ESCAPES}(?P<time>{_RFC_3339}|[A-Z][a-z]{{2}} [ \d]\d \d\d:\d\d:\d\d(?:\.\d{{6}})?) "
            r"(?:(?P<host>[\w.-]++) )?(?P<source>[\w./@()+-]++)(?:\[(?P<pid>\d++)\])?:(?: |$)"
        ),
        re.compile(r"-- (?:Boot \w+|Reboot|No entries|(?:Logs begin|Journal begins) at .*) --$|-- cursor: "),
        re.compile(r"systemd-journald?\[\d+\]: (?:\[.\] )?Suppressed \d+ messages|: \[[\d.]+[BKMG] blob data\]$"),
    ),
}
PREFIX_FIELDS: Final = frozenset(f"${name}" for prefix in PREFIXES.values() for name in prefix.start.groupindex)
"""The reserved fields that a record may get from a prefix."""
