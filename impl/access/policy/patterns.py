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
    """Return the cost of matching a pattern: the number of its characters that may need a search of the whole text.

    This is the distance from the first `*` to the last, or the whole length if the pattern contains `?`. Other
    characters are only compared with the beginning or the end of the text.
    """
    return len(pattern) if "?" in pattern else pattern.rfind("*") - pattern.find("*")


def matches(pattern: str, text: str) -> bool:
    """Return whether a pattern matches the whole text. `*` matches any number of characters, and `?` exactly one."""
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
    """Return whether the text consists of these pieces in order, with any characters between them."""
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
    """Return a bit mask for each character of a text, in which bit n is set if the character is at position n.

    The result is cached, because a policy matches many patterns against one text.
    """
    bits: dict[str, bytearray] = {}
    for at, character in enumerate(text):
        if character not in bits:
            bits[character] = bytearray(len(text) // 8 + 1)
        bits[character][at >> 3] |= 1 << (at & 7)
    return {character: int.from_bytes(found, "little") for character, found in bits.items()}


def keys_in(texts: Iterable[str]) -> Iterator[str]:
    """Yield the condition key of each policy variable in the texts, such as "aws:username" for `${aws:username}`.

    Raises:
        MalformedPolicy: A `${` does not begin a valid variable.
    """
    for text in texts:
        found = list(_VARIABLE.finditer(text))
        if len(found) != text.count("${"):
            raise MalformedPolicy(f"Policy has an invalid variable: {text[:200]}; use ${{key}} or ${{key, 'default'}}")
        yield from (variable["key"].strip() for variable in found if variable["key"])


def literal(text: str) -> str:
    """Return the text with `*` and `?` replaced by substitutes, so that they do not act as wildcards.

    The substitutes are lone surrogates, which no decoded request can contain.
    """
    return text.replace("*", "\ud800").replace("?", "\ud801")


def expanded(texts: Iterable[str], context: Context, *, as_patterns: bool) -> Iterator[str]:
    """Yield each text with its policy variables replaced by their values in `context`.

    As in AWS, a text is skipped if one of its variables has neither a value nor a default.

    Args:
        as_patterns: Whether the results are used as patterns. If so, the inserted values are escaped with `literal`,
            and the caller must escape the text to be matched in the same way.

    Raises:
        InvalidRequest: A result is longer than `PATTERN_CHARS_MAX`.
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
    """Split a text into its literal beginning, and a (key, default, following text) for each variable.

    An escape such as `${*}` has the key "", and the escaped character as its default.
    """
    start, *rest = _VARIABLE.split(text)
    found = (rest[at : at + 4] for at in range(0, len(rest), 4))
    return start, tuple(
        ((key or "").strip().lower(), escaped or default, after) for escaped, key, default, after in found
    )


def _bounded(text: str) -> str:
    if len(text) > PATTERN_CHARS_MAX:
        raise InvalidRequest(f"A policy variable yields {len(text)} characters; up to {PATTERN_CHARS_MAX} are compared")
    return text
