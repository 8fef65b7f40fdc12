"""The patterns of policies: wildcards and variables. Pure.

`*` is any number of characters, `?` exactly one. Variables are `${aws:username}`, `${aws:PrincipalTag/team, 'none'}`,
and the escapes `${*}`, `${?}`, `${$}`.

Pattern and text may both come from untrusted clients, and this runs on the event loop, so it never backtracks. Between
stars, the first match of a piece is as good as any later one. A pattern with `?` is followed once, with the set of all
positions that it can have reached, held as the bits of an integer.

A variable's value is always literal. Otherwise a client could put `*` into a tag or a header, and match everything.
"""

import re
from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import Final

from impl.access.policy_conditions import Context
from impl.base.memoize import memoize
from impl.base.s3_errors import InvalidRequest, MalformedPolicy

PATTERN_CHARS_MAX: Final = 2048

_VARIABLE: Final = re.compile(r"\$\{(?:(?P<escaped>[*?$])|(?P<key>[^{},$*?]+)(?:, *'(?P<default>[^'{}]*)')?)\}")


def searched_chars(pattern: str) -> int:
    """How many characters of the pattern are searched for, each of them in the whole text at worst.

    That is what lies between two stars, or the whole pattern if it has a `?`. The rest is only compared with the
    beginning or the end of the text.
    """
    return len(pattern) if "?" in pattern else pattern.rfind("*") - pattern.find("*")


def matches(pattern: str, text: str) -> bool:
    """Whether the pattern matches the whole text."""
    if "?" not in pattern:
        return _fits(pattern.split("*"), text)
    everywhere = (1 << (len(text) + 1)) - 1
    places = _positions(text)
    reached = 1  # bit n: the pattern so far matches the first n characters of the text
    for character in pattern:
        if character == "*":
            reached = everywhere & -(reached & -reached)  # the first position, and all after it
        elif character == "?":
            reached = (reached << 1) & everywhere
        else:
            reached = (reached & places.get(character, 0)) << 1
        if not reached:
            return False
    return bool(reached >> len(text))


def _fits(pieces: list[str], text: str) -> bool:
    """Whether the text consists of these pieces, with anything between them."""
    if len(pieces) == 1:
        return text == pieces[0]
    first, *between, last = pieces
    at, end = len(first), len(text) - len(last)
    if at > end or not text.startswith(first) or not text.endswith(last):
        return False
    for piece in between:
        at = text.find(piece, at, end)
        if at < 0:
            return False
        at += len(piece)
    return True


@lru_cache(maxsize=8)
def _positions(text: str) -> dict[str, int]:
    """The positions of each character: bit n for position n. Cached, as a policy matches many patterns against one
    text.
    """
    bits: dict[str, bytearray] = {}
    for at, character in enumerate(text):
        if character not in bits:
            bits[character] = bytearray(len(text) // 8 + 1)
        bits[character][at >> 3] |= 1 << (at & 7)
    return {character: int.from_bytes(found, "little") for character, found in bits.items()}


def keys_in(texts: Iterable[str]) -> Iterator[str]:
    """The condition keys of all variables. Raises MalformedPolicy if a `${` does not begin a variable."""
    for text in texts:
        found = list(_VARIABLE.finditer(text))
        if len(found) != text.count("${"):
            raise MalformedPolicy(f"Policy has an invalid variable: {text[:200]}; use ${{key}} or ${{key, 'default'}}")
        yield from (variable["key"].strip() for variable in found if variable["key"])


def literal(text: str) -> str:
    """The text with stand-ins for `*` and `?`: lone surrogates, which no decoded request contains."""
    return text.replace("*", "\ud800").replace("?", "\ud801")


def expanded(texts: Iterable[str], context: Context, *, as_patterns: bool) -> Iterator[str]:
    """The texts with their variables replaced. As in AWS, a text is left out if one of its variables has no value.

    Patterns must then be matched against `literal` texts. Raises InvalidRequest if a result is too long to compare.
    """
    for text in texts:
        result, variables = _template(text)
        for key, default, following in variables:
            if not isinstance(value := context.get(key, default), str):
                break
            result = _bounded(result + (literal(value) if as_patterns else value) + following)
        else:
            yield result


@memoize()
def _template(text: str) -> tuple[str, tuple[tuple[str, str | None, str], ...]]:
    """The start of a text, and each variable's key, default and following text. An escape is a default with no key."""
    start, *rest = _VARIABLE.split(text)
    found = (rest[at : at + 4] for at in range(0, len(rest), 4))
    return start, tuple(
        ((key or "").strip().lower(), escaped or default, after) for escaped, key, default, after in found
    )


def _bounded(text: str) -> str:
    if len(text) > PATTERN_CHARS_MAX:
        raise InvalidRequest(f"A policy variable yields {len(text)} characters; up to {PATTERN_CHARS_MAX} are compared")
    return text
