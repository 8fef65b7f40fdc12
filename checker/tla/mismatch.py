"""Recognises the errors with which TLC stops at a value of the wrong type, or outside a function's domain.

TLA+ does not say whether 7 equals "on", so TLC raises an exception. If the value comes from a log, the spec does not
allow the event, and the user needs a refusal that shows the values.
"""

import re
from typing import Final

_MISMATCH: Final = re.compile(
    r"(?:Attempted to (?:check equality|compare|access|select|check if (?:the value|element|non-)"
    r"|apply (?:a function|function|record|tuple|the record|the operator DOMAIN|EXCEPT)|evaluate a CASE)"
    r"|Attem(?:pt|tp)ed to compute cardinality"  # the bundled TLC misspells this message
    r"|In applying the function|The (?:\w+ )?argument of \S+ should be|In computing next states, TLC encountered a CASE"
    r"|A non-function \(|Cannot cast tlc2\.value)"
    r".*?(?=\nline \d+, col|\nThe error occurred when|\nThe behavior up to|\Z)",
    re.DOTALL,
)
_NOISE: Final = re.compile(
    r"^TLC threw an unexp.*?Exception\s*:|^Parsing or semantic analysis failed\."
    r"|\*\*\*(?:Parse Error\*\*\*| Errors: \d+)"
    r"|Semantic errors:|(?<=invariant )\w+__ |line \d+, col \d+ to line \d+, col \d+ of module (?:Question|\w+__)"
    r"| at line \d+, column \d+(?= and token)"
    r"|(?:The error occurred when TLC was evaluating|The behavior up to|Residual stack trace).*",
    re.DOTALL,
)
_FRAME: Final = re.compile(r"Line (\d+), column \d+ to line \d+, column \d+ in (\w+)")


def brief(error: str) -> str:
    """Return an error of TLC on one line, with its innermost place, and without those in generated modules."""
    own = [(line, module) for line, module in _FRAME.findall(error) if not re.fullmatch(r"Question|\w+__", module)]
    return " ".join(_NOISE.sub("", error).split()) + (f" ({own[-1][1]}.tla:{own[-1][0]})" if own else "")


def mismatch(error: str | None) -> str | None:
    """Return TLC's sentence about the values that do not fit, or None if `TlcResult.error` has another cause.

    For example: `Attempted to check equality of string "on" with non-string: 7`.
    """
    found = _MISMATCH.search(error or "")
    if found is None:
        return None
    return " ".join(found[0].replace("tlc2.value.impl.", "").replace("which is not", " which is not").split())
