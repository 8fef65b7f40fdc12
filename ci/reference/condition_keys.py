"""The generator of docs/reference/condition-keys.md, from the server's own table of policy condition keys."""

from collections.abc import Iterable
from itertools import groupby
from typing import Final

from impl.access.condition_keys import KEYS, SESSION_CLAIMS, ConditionKey

_PAGE: Final = """\
# Condition keys

<!-- written by `make reference` -->

This page lists the keys that you can test in the `Condition` of a bucket policy or an
[IAM policy](../operate/security.md#users-and-roles). The keys are the same through every API.

A key has a value only for the actions in its row, and only if the operation uses the parameter from which the value
comes. For example, adding `?prefix` to a GetObject request does not set `s3:prefix`.

The server refuses a policy with `MalformedPolicy` (in IAM, `MalformedPolicyDocument`) in these cases:

- A key is unknown, or applies to none of its statement's actions.
- An operator does not fit the key's type. `Null` fits every key.
- A `Deny` could never apply, because it needs a key that never has a value for its actions. Such a statement is
  accepted if the policy also denies requests without that key.

Trust policies can test any claim of an OpenID token as `ISSUER:CLAIM`. Other policies can test
{claims}.

## Keys that have a value

Where the last column has only a name, the value is that header or parameter of the request. For `UploadPart`,
`UploadPartCopy` and `CompleteMultipartUpload`, the keys marked † come from the request that began the upload.

| Key | Operators | Actions | Value |
|---|---|---|---|
{with_values}

## Keys that never have a value

These keys describe features of AWS that Amberio does not have. A condition on one of them is evaluated as AWS evaluates
it for a request without the key. For example, "deny unless `aws:SourceVpce` is ours" denies everybody.

| Keys | Reason |
|---|---|
{without}
"""


def document() -> str:
    """Return the Markdown page that lists the condition keys of access policies."""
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
