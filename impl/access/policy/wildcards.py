"""Matches the patterns of policies: `*` is any number of characters, `?` is exactly one. Pure.

Pattern and text may both come from untrusted clients, and this runs on the event loop, so it never backtracks. Between
stars, the first match of a piece is as good as any later one. A pattern with `?` is followed once, with the set of all
positions that it can have reached, held as the bits of an integer.
"""

from functools import lru_cache
from typing import Final

PATTERN_CHARS_MAX: Final = 2048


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
    places = _places(text)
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
def _places(text: str) -> dict[str, int]:
    """The positions of each character: bit n for position n. Cached, as a policy matches many patterns against one
    text.
    """
    bits: dict[str, bytearray] = {}
    for at, character in enumerate(text):
        if character not in bits:
            bits[character] = bytearray(len(text) // 8 + 1)
        bits[character][at >> 3] |= 1 << (at & 7)
    return {character: int.from_bytes(found, "little") for character, found in bits.items()}
