"""Text from outside, such as keys and headers, made safe for a terminal.

A terminal obeys control characters: they can hide lines of a log, forge them, or send commands back to the shell. Every
character that Python considers unprintable, including those that reverse the direction of text, is shown as its escape.
"""

import json
import re


def printable(text: str, keep: str = "") -> str:
    """The text with escapes such as `\\x1b` for unprintable characters. `keep` are characters that may stay."""
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() or char in keep else ascii(char)[1:-1] for char in text)


def printable_json(encoded: str) -> str:
    """The same JSON value, written in one line without unprintable characters."""
    if encoded.isprintable():
        return encoded
    return "".join(char if char.isprintable() else json.dumps(char)[1:-1] for char in encoded)


def brief(error: Exception) -> str:
    """An error's text without the reprs of urllib3's objects at its start."""
    return re.split("[>)]: ", str(error))[-1] or type(error).__name__
