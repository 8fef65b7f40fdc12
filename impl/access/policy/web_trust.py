"""The rule that a trust policy must say whose OpenID tokens it admits.

A public issuer such as GitHub signs a token for anyone who asks, with any audience. A statement that names only the
issuer would therefore open its role to the world. Such a statement is refused when it is put, and grants nothing if an
earlier release has stored it.
"""

import re
from collections.abc import Iterable
from typing import Final

from impl.access.policy.conditions import PolicyCondition
from impl.access.policy.statements import ALLOW, Policy, Statement
from impl.base.s3_errors import MalformedPolicy

_ACTION: Final = "sts:assumerolewithwebidentity"
_NAMING_CLAIMS: Final = ("sub", "groups")
_PROVIDER: Final = re.compile(r"Federated arn:aws:iam::[^:]*:oidc-provider/(.+)", re.DOTALL)
_NAMES_AN_OWNER: Final = re.compile(r"(?:system:)?+(?:[^*?:/|]+[:/|]+){2}")
"""The start that a pattern needs before its first wildcard: two whole components, as in `repo:acme/`.

The first component is the same in all subjects of an issuer. In Kubernetes, so is `system:serviceaccount:`.
"""


def check_subjects(statements: Iterable[Statement]) -> None:
    """Raise `MalformedPolicy` if a statement of a trust policy names an issuer, but not whose tokens it admits."""
    for statement in statements:
        for name in sorted(statement.principals.names if statement.principals else ()):
            if (provider := _PROVIDER.fullmatch(name)) and _admits_anyone(statement, provider[1]):
                issuer = provider[1][:200]
                raise MalformedPolicy(
                    f"Statement {statement.label[:80]} may admit every token of {issuer}. Add a condition on "
                    f"{issuer}:sub or {issuer}:groups: StringEquals, or StringLike with a pattern that names an owner "
                    "before its first wildcard, such as repo:acme/*."
                )


def for_tokens_of(issuer: str, trust: Policy) -> Policy:
    """Return a trust policy without the statements that admit any token of the provider named `issuer`."""
    return Policy(trust.label, (each for each in trust.statements if not _admits_anyone(each, issuer)))


def _admits_anyone(statement: Statement, issuer: str) -> bool:
    keys = [f"{issuer}:{claim}".lower() for claim in _NAMING_CLAIMS]
    is_narrowed = any(each.key in keys and _selects(each) for each in statement.conditions)
    return statement.effect is ALLOW and statement.actions.has(_ACTION, {}) and not is_narrowed


def _selects(condition: PolicyCondition) -> bool:
    """Return whether a condition holds only for values that it names, and never for a token without the claim."""
    if condition.if_exists or condition.has_variables or condition.quantifier == "ForAllValues":
        return False
    if condition.operator in ("StringLike", "ArnLike", "ArnEquals"):
        return all({"*", "?"}.isdisjoint(value) or _NAMES_AN_OWNER.match(value) for value in condition.values)
    return condition.operator in ("StringEquals", "StringEqualsIgnoreCase")
