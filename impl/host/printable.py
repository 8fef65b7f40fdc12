"""Text from outside, such as keys and headers, made safe for a terminal.

A terminal obeys control characters: they can hide lines of a log, forge them, or send commands back to the shell. Every
character that Python considers unprintable, including those that reverse the direction of text, is shown as its escape.
"""

import json
import re


def printable(text: str, keep: str = "") -> str:
    r"""Return the text with each unprintable character replaced by an escape such as `\x1b`, except those in `keep`."""
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() or char in keep else ascii(char)[1:-1] for char in text)


def printable_json(encoded: str) -> str:
    """Return compact JSON text with its unprintable characters escaped. The value that it encodes is unchanged."""
    if encoded.isprintable():
        return encoded
    return "".join(char if char.isprintable() else json.dumps(char)[1:-1] for char in encoded)


def brief(error: Exception) -> str:
    """Return an error's message without urllib3's leading object reprs, or the class name if nothing is left."""
    return re.split("[>)]: ", str(error))[-1] or type(error).__name__
