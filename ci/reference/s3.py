"""docs/reference/s3.md: the supported S3 operations, from the rows that the server itself uses."""

from collections.abc import Iterable
from typing import Final

from impl.api.s3.access import OF_ANY_KEY, OF_EACH
from impl.api.s3.input_policy import EVERYWHERE, InputPolicy
from impl.api.s3.operations import OPERATIONS, S3Operation

_PERMISSIONS: Final = {OF_ANY_KEY: "any key", OF_EACH: "`s3:DeleteObject` for each object"}
_BEGIN: Final = """\
# What S3 offers here

<!-- written by `make reference` -->

Every input of every operation is **honoured**, **harmless** (it asks for nothing that could matter here) or **refused**
with an error; none is acknowledged and ignored. `?name` is an argument of the query, `Object/Key` an element of an XML
body, `body` any other body, and the rest are headers. An `x-amz-*` header or an element that an operation does not know
is refused, too.

Honoured everywhere: {everywhere}.

The permission is the action that a bucket policy must allow ([access](../operate/access.md)). For
a version, it is the action for
versions, such as `s3:GetObjectVersion`; for a copy, the source needs `s3:GetObject`, too.

An operation that is not in this table answers `NotImplemented` (501). More on
[encryption](../operate/encryption.md), [websites](../use/website.md),
[queries](../use/select.md), and [smaller differences](s3-notes.md).

| operation | permission | honoured | harmless | refused |
|---|---|---|---|---|
"""
_END: Final = """
## Notes

{notes}
"""


def document() -> str:
    """The page."""
    reasons: dict[str, int] = {}
    lines = [_line(row, reasons) for row in OPERATIONS]
    begin = _BEGIN.format(everywhere=_names(sorted(EVERYWHERE)))
    notes = "\n".join(f"{number}. {why}" for why, number in reasons.items())
    return begin + "\n".join(lines) + "\n" + _END.format(notes=notes)


def _line(row: S3Operation, reasons: dict[str, int]) -> str:
    inputs = row.inputs
    harmless = _with_reasons(inputs.harmless, reasons)
    honoured = _names(sorted(inputs.honoured - EVERYWHERE))
    permission = _PERMISSIONS.get(row.action, f"`{row.action}`")
    return f"| {row.name} | {permission} | {honoured} | {harmless} | {_with_reasons(inputs.refused, reasons)} |"


def _with_reasons(several: Iterable[InputPolicy], reasons: dict[str, int]) -> str:
    return ", ".join(
        f"{_names(input_policy.names)} [{reasons.setdefault(_why(input_policy), len(reasons) + 1)}]"
        for input_policy in several
    )


def _why(input_policy: InputPolicy) -> str:
    but = f" (`{input_policy.but}` is accepted)" if input_policy.but else ""
    return f"{input_policy.why[0].upper()}{input_policy.why[1:]}{but}."


def _names(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)
