"""The evaluation of IAM policy documents for one request ("IAM JSON policy reference", IAM User Guide)."""

import base64
import operator
import re
from collections.abc import Callable, Collection, Iterable
from datetime import datetime
from functools import lru_cache
from ipaddress import ip_address, ip_network
from typing import Any, Final

from tracegen.amberio.model.steps import Document

EXISTING_TAG: Final = "s3:ExistingObjectTag/"
"""The prefix of the condition keys for an object's existing tags.

The bare prefix among a request's condition keys means that the tags are not looked up. The worst case is then assumed:
a condition on tags holds in a Deny statement, and fails in an Allow statement.
"""
WAIVED: Final = "waived"
"""The entry among a request's condition keys with the prefixes of those that are decided in the caller's favour."""
_ORDERS: Final = {
    "Equals": operator.eq,
    "LessThan": operator.lt,
    "LessThanEquals": operator.le,
    "GreaterThan": operator.gt,
    "GreaterThanEquals": operator.ge,
}
_EQUALITIES: Final = ("StringEquals", "StringEqualsIgnoreCase", "StringLike", "ArnEquals", "ArnLike", "IpAddress")
_IDENTIFYING: Final = ("aws:PrincipalAccount", "aws:PrincipalArn", "aws:username", "aws:SourceIp")
_VARIABLE: Final = re.compile(r"\$\{([^},]+)(?:, '(.*?)')?\}")


def effects(
    policies: Iterable[Document], action: str, resource: str, keys: Document, names: Collection[str] = ()
) -> set[str]:
    """Return the effects ("Allow", "Deny") of all policy statements that apply to a request.

    Args:
        resource: The ARN of the resource.
        keys: The values of the request's condition keys, by name.
        names: The names by which a `Principal` element can match the caller.
    """
    return {
        statement["Effect"]
        for policy in policies
        for statement in policy["Statement"]
        if _is_about(statement, action)
        and _selects(statement, "Resource", lambda pattern: is_like(resource, _expanded(pattern, keys)))
        and _selects(statement, "Principal", names.__contains__)
        and all(
            _meets(keys, statement["Effect"], test, key, listed(values))
            for test, tested in statement.get("Condition", {}).items()
            for key, values in tested.items()
        )
    }


def tested_keys(policies: Iterable[Document], action: str = "") -> set[str]:
    """Return the condition keys that the policies use in conditions and policy variables.

    If `action` is given, only the statements that cover this action count.
    """
    statements = [each for policy in policies for each in policy["Statement"] if not action or _is_about(each, action)]
    variables = {key for each in statements for text in listed(each) for key, _ in _VARIABLE.findall(text)}
    return variables | {key for each in statements for tested in each.get("Condition", {}).values() for key in tested}


def is_public(policy: Document) -> bool:
    """Return whether a policy grants access to everybody, without a condition on identity or address.

    See "The meaning of public" in the Amazon S3 User Guide.
    """
    return any(
        statement["Effect"] == "Allow"
        and "*" in listed(statement.get("Principal", "*"))
        and not any(
            test in _EQUALITIES and key in _IDENTIFYING and not re.search("[*?$]", "".join(listed(values)))
            for test, tested in statement.get("Condition", {}).items()
            for key, values in tested.items()
        )
        for statement in policy["Statement"]
    )


def listed(value: Any) -> list[str]:
    """Flatten a policy element (None, a scalar, a list, or a mapping of these) to a list of its values."""
    if isinstance(value, dict):
        return [each for values in value.values() for each in listed(values)]
    return [] if value is None else [str(each) for each in value] if isinstance(value, list) else [str(value)]


@lru_cache(maxsize=10_000)
def is_like(text: str, pattern: str) -> bool:
    """Return whether the whole text matches a pattern with the wildcards `*` and `?`."""
    return bool(re.fullmatch(re.escape(pattern).replace(r"\*", ".*").replace(r"\?", "."), text, re.DOTALL))


def _is_about(statement: Document, action: str) -> bool:
    return _selects(statement, "Action", lambda pattern: is_like(action.lower(), pattern.lower()))


def _selects(statement: Document, element: str, matches: Callable[[str], bool]) -> bool:
    if element in statement:
        return any(map(matches, listed(statement[element])))
    return not any(map(matches, listed(statement.get(f"Not{element}"))))


def _expanded(pattern: str, keys: Document) -> str:
    """Substitute the policy variables in a pattern. A variable without a value or default matches nothing."""
    return _VARIABLE.sub(lambda found: str(keys.get(found[1], found[2] or "\0")), pattern)


def _meets(keys: Document, effect: str, test: str, key: str, values: list[str]) -> bool:
    """Return whether a request with these condition keys meets one condition of a statement that has this effect."""
    if key.startswith(EXISTING_TAG) and EXISTING_TAG in keys:
        return effect == "Deny"
    if key.startswith(keys.get(WAIVED, ())):
        return effect == "Allow"
    return _holds(test, listed(keys.get(key)), [_expanded(each, keys) for each in values])


def _holds(test: str, found: list[str], wanted: list[str]) -> bool:
    quantifier, _, name = test.rpartition(":")
    if name == "Null":
        return str(not found).lower() in wanted
    if name.endswith("IfExists") and not found:
        return True
    is_negated, name = "Not" in name, name.removesuffix("IfExists").replace("Not", "")
    results = [any(_compares(name, value, each) for each in wanted) != is_negated for value in found]
    return all(results) if quantifier == "ForAllValues" or (is_negated and not quantifier) else any(results)


def _compares(name: str, found: str, wanted: str) -> bool:
    if name.startswith("Numeric"):
        return bool(_ORDERS[name.removeprefix("Numeric")](float(found), float(wanted)))
    if name.startswith("Date"):
        return bool(_ORDERS[name.removeprefix("Date")](*map(datetime.fromisoformat, (found, wanted))))
    match name:
        case "StringLike" | "ArnLike" | "ArnEquals":
            return is_like(found, wanted)
        case "StringEqualsIgnoreCase" | "Bool":
            return found.lower() == wanted.lower()
        case "BinaryEquals":
            return base64.b64decode(found) == base64.b64decode(wanted)
        case "IpAddress":
            return ip_address(found) in ip_network(wanted)
    return found == wanted
