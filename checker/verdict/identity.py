"""The identity of a finding: what stays the same when one bug shows in several runs."""

import re
from typing import Final

import msgspec

NOT_RECOVERED: Final = "not-recovered"
"""The name of the anomaly of a system that does not serve again after its faults have been healed."""
PROBLEM: Final = "problem"
"""The name of any other anomaly outside the traces and the history, such as a node that ends by itself."""
GIST_CHARACTERS: Final = 60
_GROUP_FRAME: Final = " |+-"
"""The characters with which Python draws a frame around the traceback of an `ExceptionGroup`."""
_VARYING: Final = re.compile(r"(?<!\w)b?'[^']*'|\"[^\"]*\"|(?<!exit code )(?<!exit code -)\b\w*\d[\w.]*")


class Identity(msgspec.Struct, frozen=True, omit_defaults=True):
    """The identity of a finding, which is either an action with its false conjunct, or a kind of anomaly.

    Attributes:
        action: The kind of the event that the spec has refused.
        conjunct: The first false conjunct of that action in one line, after the calls that lead to it, as in
            "IsCurrent(n, t): t = term[n]". If the event violates an invariant, a property or a rule, it is the name of
            that. It is "" if the checker has not found it.
        anomaly: The kind of an anomaly that is not a refused event, such as "lost-write".
    """

    action: str = ""
    conjunct: str = ""
    anomaly: str = ""

    def __str__(self) -> str:
        return self.anomaly or f"{self.action}: {self.conjunct or '(the false conjunct is not known)'}"


def gist(message: str) -> str:
    """Return the beginning of a message without the parts that differ between runs: numbers, ids and quoted text.

    For example, the gist of "n2 ended with exit code 3" is "_ ended with exit code 3". Only the `main_line` counts.
    """
    return _VARYING.sub("_", main_line(message))[:GIST_CHARACTERS].strip()


def main_line(message: str) -> str:
    """Return the first line of a message. For a Python traceback, return the last line, which names the exception."""
    lines = message.strip().splitlines() or [""]
    if "Traceback" not in lines[0]:
        return lines[0]
    return next(filter(None, (line.lstrip(_GROUP_FRAME) for line in reversed(lines))))
