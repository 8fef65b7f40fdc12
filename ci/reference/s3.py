"""The generator of docs/reference/s3.md, from the server's own table of supported S3 operations."""

from collections.abc import Iterable
from typing import Final

from impl.api.s3.access import OF_ANY_KEY, OF_EACH
from impl.api.s3.input_policy import EVERYWHERE, InputPolicy
from impl.api.s3.operations import OPERATIONS, S3Operation

_PERMISSIONS: Final = {OF_ANY_KEY: "any key", OF_EACH: "`s3:DeleteObject` for each object"}
_BEGIN: Final = """\
# S3 operations

<!-- written by `make reference` -->

This page lists the S3 operations that Amberio supports, with all their inputs. Use it to check whether a program will
work. An operation that is not listed returns `NotImplemented` (501). See also
[encryption](../operate/security.md#encrypt-objects), [websites](../use/buckets.md#websites),
[queries](../use/buckets.md#s3-select), and [smaller differences from Amazon S3](apis.md#differences-from-amazon-s3).

## How to read the table

The server never silently ignores an input that matters. Each input is in one of three columns:

- An **honoured** input takes effect.
- A **harmless** input is accepted, but asks for nothing that could make a difference in Amberio.
- A **refused** input causes an error. So does an `x-amz-*` header or an XML element that the operation does not know.

`?name` is a query parameter, `Object/Key` is an element of an XML body, and `body` is any other body. All other names
are headers. A number in brackets refers to the [note](#notes) that gives the reason.

The permission is the action that a [policy](../operate/security.md#accounts-and-keys) must allow. A request that names
a version needs the corresponding action for versions, such as `s3:GetObjectVersion`. A copy also needs `s3:GetObject`
on its source.

Every operation honours {everywhere}.

## Operations

| Operation | Permission | Honoured | Harmless | Refused |
|---|---|---|---|---|
"""
_END: Final = """
## Notes

{notes}
"""


def document() -> str:
    """Return the Markdown page that lists each supported S3 operation, its permission and how it treats each input."""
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
