"""Policy variables: `${aws:username}`, `${aws:PrincipalTag/team, 'none'}`, and the escapes `${*}`, `${?}`, `${$}`.

A variable's value is always literal. Otherwise a client could put `*` into a tag or a header, and match everything.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Final

from impl.access.policy.wildcards import PATTERN_CHARS_MAX
from impl.access.policy_conditions import Context
from impl.memoize import memoize
from impl.s3_errors import InvalidRequest, MalformedPolicy

_VARIABLE: Final = re.compile(r"\$\{(?:(?P<escaped>[*?$])|(?P<key>[^{},$*?]+)(?:, *'(?P<default>[^'{}]*)')?)\}")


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
