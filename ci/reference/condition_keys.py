"""docs/reference/condition-keys.md: the condition keys of policies, from the table that the server itself uses."""

from collections.abc import Iterable
from itertools import groupby
from typing import Final

from impl.access.condition_keys import KEYS, SESSION_CLAIMS, ConditionKey

_PAGE: Final = """\
# Condition keys

<!-- written by `make reference` -->

Policies see the same keys through every API. A key gets a value only from a parameter that the operation uses, and only
for the actions listed here. `UploadPart`, `UploadPartCopy` and `CompleteMultipartUpload` take the keys marked † from
their upload.

A policy is refused with `MalformedPolicy` (IAM: `MalformedPolicyDocument`) if

- a key is unknown, or applies to none of its statement's actions;
- an operator does not fit its key (`Null` fits every key);
- a `Deny` needs a key that never has a value for its actions, unless the policy also denies requests without that key.

Trust policies can test any claim of an OpenID token as `ISSUER:CLAIM`. Other policies can test
{claims}.

| key | operators | actions | value |
|---|---|---|---|
{with_values}

## Keys that never have a value

These are evaluated as AWS does for a request without them. So "deny unless `aws:SourceVpce` is ours" denies everybody.

| keys | why |
|---|---|
{without}
"""


def document() -> str:
    """The page."""
    unset = groupby((key for key in KEYS if not key.set_for), lambda key: key.meaning)
    return _PAGE.format(
        claims=_code(SESSION_CLAIMS),
        with_values="\n".join(_row(key) for key in KEYS if key.set_for),
        without="\n".join(f"| {_code(map(_name, keys))} | {why} |" for why, keys in unset),
    )


def _row(key: ConditionKey) -> str:
    marks = (" (a list)" if key.is_list else "") + (" †" if key.from_upload else "")
    return f"| `{_name(key)}`{marks} | {', '.join(key.type.value)} | {_code(key.set_for)} | {key.meaning} |"


def _name(key: ConditionKey) -> str:
    return key.name.replace("/", "/NAME")


def _code(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)
