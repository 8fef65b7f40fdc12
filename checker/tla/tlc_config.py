"""Reads TLC's configuration files ("Specifying Systems", 14.7.1)."""

import re
from collections.abc import Collection, Iterator
from itertools import zip_longest
from typing import Final

from checker.errors import CannotCheck
from checker.tla.libraries import without_comments

_KEYWORD: Final = re.compile(
    r'"(?:[^"\\]|\\.)*"'
    r"|\b(SPECIFICATION|INIT|NEXT|CONSTANTS?|INVARIANTS?|PROPERTY|PROPERTIES|(?:ACTION_)?CONSTRAINTS?|SYMMETRY|VIEW"
    r"|CHECK_DEADLOCK|ALIAS|POSTCONDITIONS?|_PERIODIC|_POSSIBLE|_RL_REWARD)\b"
)
_SINGULAR: Final = {"PROPERTIES": "PROPERTY", "ALIAS": "ALIAS"}


def sections(config: str) -> Iterator[tuple[str, str]]:
    """Yield (keyword, following text) for each section in the text of a TLC configuration, without comments.

    Keywords are put into the singular, so INVARIANTS becomes INVARIANT.
    """
    text = without_comments(config)
    starts = [match for match in _KEYWORD.finditer(text) if match[1]]
    for start, following in zip_longest(starts, starts[1:]):
        body = text[start.end() : following.start() if following else None]
        yield _SINGULAR.get(start[1], start[1].removesuffix("S")), body.rstrip()


def names(config: str, keyword: str) -> tuple[str, ...]:
    """Return the names that a TLC configuration lists under a keyword, given in the singular, such as "INVARIANT"."""
    return tuple(name for own, body in sections(config) if own == keyword for name in re.findall(r"[\w!]+", body))


def assignments(config: str) -> dict[str, str]:
    """Return the assignments under CONSTANTS in a TLC configuration, such as `{"Node": "<- Nodes", "N": "= 3"}`."""
    text = " ".join(body for keyword, body in sections(config) if keyword == "CONSTANT")
    pieces = re.split(r"(\w+)\s*(?=<-|=)", text)
    return {name: " ".join(value.split()) for name, value in zip(pieces[1::2], pieces[2::2], strict=True)}


def without(config: str, *keywords: str) -> str:
    """Return the text of a TLC configuration without comments, and without the sections of these singular keywords."""
    return "".join(f"{keyword}{body}\n" for keyword, body in sections(config) if keyword not in keywords)


def without_settings(config: str, keywords: Collection[str]) -> str:
    """Return the text of a TLC configuration without comments, these keywords, and the one word after each keyword.

    All other text is kept, so that TLC still reports any mistakes in it.
    """
    setting = re.compile(rf"{_KEYWORD.pattern}(?:\s+[\w!]+)?")
    text = without_comments(config)
    for keyword in _KEYWORD.finditer(text):
        if keyword[1] in keywords and (found := setting.match(text, keyword.start())):
            text = text[: found.start()] + re.sub(r"\S", " ", found[0]) + text[found.end() :]
    return text


def check_deadlock(config: str) -> bool | None:
    """Return the value of CHECK_DEADLOCK in the text of a TLC configuration, or None if it is not set.

    Raises CannotCheck if the value is anything but a single TRUE or FALSE.
    """
    given = " ".join(names(config, "CHECK_DEADLOCK"))
    if given not in ("", "TRUE", "FALSE"):
        raise CannotCheck(f"CHECK_DEADLOCK is {given!r}; write TRUE or FALSE, once")
    return given == "TRUE" if given else None
