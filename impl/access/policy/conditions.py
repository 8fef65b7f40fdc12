"""The Condition block of a statement: its operators (IAM User Guide, "Condition operators")."""

import operator
import re
from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, datetime
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, collapse_addresses, ip_address, ip_network
from typing import Final, TypeVar

import msgspec

from impl.access.condition_keys import COPY_SOURCE, EXISTING_TAG, VARYING, ConditionKey, KeyType, find
from impl.access.names import normalised
from impl.access.policy.patterns import PATTERN_CHARS_MAX, expanded, literal, matches
from impl.access.policy_conditions import Context
from impl.base.memoize import memoize
from impl.base.s3_errors import InvalidRequest, MalformedPolicy

T = TypeVar("T")

NARROW_PREFIX_BITS: Final = {4: 8, 6: 32}
"""The minimum prefix length, by IP version, of a network that is small enough not to count as public access."""
NARROW_NETWORKS_MAX: Final = 8
"""The number of networks of the size in `NARROW_PREFIX_BITS` that a policy may admit in total without being public."""
VALUE_CHARS_MAX: Final = 4096
"""The maximum length of a request's value that a condition can test. Tests for exact equality have no limit."""
_NAMING_CALLERS: Final = frozenset((
    "aws:username", "aws:userid", "aws:principalarn", "aws:principalaccount", "aws:principalorgid",
    "aws:principalservicename", "aws:sourceaccount", "aws:sourcearn", "aws:sourceowner", "aws:sourcevpc",
    "aws:sourcevpce", "s3:dataaccesspointaccount", "s3:dataaccesspointarn",
))  # fmt: skip
_FOR_ALL: Final = "ForAllValues"
_FOR_ANY: Final = "ForAnyValue"
_ARN_COLONS: Final = 5


class PolicyCondition(msgspec.Struct, frozen=True, eq=False):
    """A single test in a statement's Condition block: an operator, a lower-case key, and the policy's values.

    A request's value passes if it matches any of `values`, or none of them if the operator is negated. `quantifier` is
    "ForAllValues", "ForAnyValue" or "", and says how many must pass if the request has several values for the key.
    """

    operator: str
    key: str
    values: tuple[str, ...]
    if_exists: bool = False
    quantifier: str = ""
    has_variables: bool = False

    def holds(self, context: Context) -> bool:
        """Return whether a request with these values of condition keys satisfies the condition.

        Raises:
            InvalidRequest: A value is too long to compare. A guess could miss a denial or grant a permission.
        """
        found = context.get(self.key, ())
        given = (found,) if isinstance(found, str) else found
        if self.operator == "Null":
            return ("false" if given else "true") in self.values
        if not given and self.if_exists:
            return True
        is_negated = self.operator in _NEGATED
        if isinstance(found, str):
            return self._matches(found, context) != is_negated
        needs_all = self.quantifier == _FOR_ALL if self.quantifier else is_negated
        return (all if needs_all else any)(self._matches(value, context) != is_negated for value in given)

    def _matches(self, value: str, context: Context) -> bool:
        test = _OPERATORS[self.operator]
        if len(value) > VALUE_CHARS_MAX and test is not operator.eq:
            raise InvalidRequest(
                f"A policy tests a value of this request that has {len(value)} characters, such as a header; up to "
                f"{VALUE_CHARS_MAX} are read"
            )
        if not self.has_variables:
            return any(test(wanted, value) for wanted in self.values)
        as_patterns = test in (matches, _arn_matches)
        value = literal(value) if as_patterns else value
        return any(test(wanted, value) for wanted in expanded(self.values, context, as_patterns=as_patterns))

    @property
    def is_shared(self) -> bool:
        """Whether the condition has the same outcome for all objects of one request, so that it can be cached."""
        return not self.has_variables and not self.key.startswith(VARYING)

    @property
    def is_on_tags(self) -> bool:
        """Whether the condition tests a tag of the stored object (`s3:ExistingObjectTag/`)."""
        return self.key.startswith(EXISTING_TAG)

    @property
    def narrows(self) -> bool:
        """Whether the condition admits only specific networks or callers, so that its statement is not public."""
        if self.if_exists or self.has_variables or self.quantifier == _FOR_ALL or self.operator not in _TESTS:
            return False
        if self.key in _NAMING_CALLERS:
            if "anonymous" in map(str.casefold, self.values):  # the id and the account of everybody without a key
                return False
            return self.operator.startswith(("String", "Arn")) and {"*", "?"}.isdisjoint("".join(self.values))
        networks = [_network(value) for value in self.values] if self.operator == "IpAddress" else [None]
        return self.key == "aws:sourceip" and all(
            network is not None and network.prefixlen >= NARROW_PREFIX_BITS[network.version] for network in networks
        )


def admit_too_many_addresses(narrowing: Iterable[PolicyCondition]) -> bool:
    """Return whether narrow conditions on `aws:SourceIp` together admit so many addresses that access is public."""
    networks = [ip_network(value, strict=False) for condition in narrowing for value in condition.values]
    ipv4 = collapse_addresses(each for each in networks if isinstance(each, IPv4Network))
    ipv6 = collapse_addresses(each for each in networks if isinstance(each, IPv6Network))
    return any(
        sum(2.0 ** (NARROW_PREFIX_BITS[each.version] - each.prefixlen) for each in listed) > NARROW_NETWORKS_MAX
        for listed in (ipv4, ipv6)
    )


def condition(name: str, key: str, values: Sequence[str], with_variables: bool) -> PolicyCondition:
    """Parse and validate one test of a Condition block.

    Args:
        name: The full name of the operator, such as "ForAnyValue:StringLikeIfExists".
        with_variables: Whether `${...}` in a value is a policy variable, as it is in version 2012-10-17.

    Raises:
        MalformedPolicy: The operator or key is unknown, their types differ, or the values are missing or invalid.
    """
    quantifier, _, operator_name = name.removesuffix("IfExists").rpartition(":")
    if (
        quantifier not in ("", _FOR_ALL, _FOR_ANY)
        or operator_name not in ("Null", *_OPERATORS)
        or name == "NullIfExists"
    ):
        raise MalformedPolicy(f"Invalid Condition type : {name[:80]}")
    families = known_key(key).type.value
    if operator_name != "Null" and not any(family in operator_name for family in families):
        raise MalformedPolicy(f"{name} cannot compare {key[:80]}; use an operator for {' or '.join(families)}")
    if not values:
        raise MalformedPolicy(f"Policy has a condition without values: {name} {key}")
    wanted = tuple(_value(operator_name, key, value) for value in values)
    has_variables = with_variables and any("${" in value for value in wanted)
    return PolicyCondition(operator_name, key.lower(), wanted, name.endswith("IfExists"), quantifier, has_variables)


def known_key(name: str) -> ConditionKey:
    """Return the definition of the named condition key, or raise `MalformedPolicy` if it is unknown."""
    if (key := find(name)) is None:
        raise MalformedPolicy(f"Policy has an invalid condition key: {name[:80]}; see docs/reference/condition-keys.md")
    return key


def _value(name: str, key: str, value: str) -> str:
    """Validate a policy's value for the operator `name`, and return it in the form in which it is compared."""
    is_bool = name == "Null" or known_key(key).type is KeyType.BOOL
    kind = "Bool" if is_bool else next((one for one in _KINDS if one in name), "String")
    if len(value) > PATTERN_CHARS_MAX:
        raise MalformedPolicy(f"A value in condition {name} {key} is longer than {PATTERN_CHARS_MAX} characters")
    if kind in _KINDS and _KINDS[kind](value) is None:
        raise MalformedPolicy(f"Invalid value in condition {name} {key}: {value[:80]!r}")
    if kind == "Bool":
        return value.lower()
    return value.removeprefix("/") if key.lower() == COPY_SOURCE else normalised(value)


def _arn_matches(wanted: str, value: str) -> bool:
    """Return whether an ARN matches a pattern. If the pattern has all six components, each is matched separately."""
    if wanted.count(":") < _ARN_COLONS:
        return matches(wanted, value)
    patterns, components = wanted.split(":", _ARN_COLONS), value.split(":", _ARN_COLONS)
    return len(patterns) == len(components) and all(map(matches, patterns, components))


@lru_cache(maxsize=8)
def _caseless(value: str) -> str:
    """Return the case-folded value. The result is cached, as a policy may compare one value with thousands."""
    return value.casefold()


def _truth(text: str) -> bool | None:
    return {"true": True, "false": False}.get(text.lower())


def _number(text: str) -> float | None:
    return float(text) if re.fullmatch(r"-?[0-9]{1,30}(\.[0-9]{1,30})?", text) else None


def _moment_s(text: str) -> float | None:
    """Parse seconds since the epoch, or an ISO 8601 time, which is UTC unless it has a time zone."""
    if (seconds := _number(text)) is not None:
        return seconds
    try:
        moment = datetime.fromisoformat(text)
        return (moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp()
    except (ValueError, OverflowError):
        return None


@memoize()
def _network(text: str) -> IPv4Network | IPv6Network | None:
    try:
        return ip_network(text, strict=False)
    except ValueError:
        return None


@memoize()
def address_of(text: str) -> IPv4Address | IPv6Address | None:
    """Parse an IP address, or return None if it is invalid. An IPv4-mapped IPv6 address is returned as IPv4."""
    try:
        address = ip_address(text)
    except ValueError:
        return None
    mapped = address.ipv4_mapped if isinstance(address, IPv6Address) else None
    return mapped or address


@memoize()
def _is_in_network(wanted: str, value: str) -> bool:
    network, address = _network(wanted), address_of(value)
    return network is not None and address is not None and address in network


def _compared(read: Callable[[str], T | None], compare: Callable[[T, T], bool]) -> Callable[[str, str], bool]:
    """Build a test that compares a request's value with the policy's. It is false if a value cannot be parsed."""
    # a policy may compare thousands of its values with one of a request, for each key that the request names
    read_wanted, read_value = memoize()(read), lru_cache(maxsize=8)(read)

    def test(wanted: str, value: str) -> bool:
        left, right = read_value(value), read_wanted(wanted)
        return left is not None and right is not None and compare(left, right)

    return test


_KINDS: Final[dict[str, Callable[[str], object | None]]] = {
    "Bool": _truth,
    "Numeric": _number,
    "Date": _moment_s,
    "IpAddress": _network,
}
_COMPARISONS: Final[dict[str, Callable[[float, float], bool]]] = {
    "Equals": operator.eq,
    "LessThan": operator.lt,
    "LessThanEquals": operator.le,
    "GreaterThan": operator.gt,
    "GreaterThanEquals": operator.ge,
}
_TESTS: Final[dict[str, Callable[[str, str], bool]]] = {
    "StringEquals": operator.eq,
    "StringEqualsIgnoreCase": lambda wanted, value: wanted.casefold() == _caseless(value),
    "StringLike": matches,
    "ArnEquals": _arn_matches,
    "ArnLike": _arn_matches,
    "BinaryEquals": operator.eq,
    "Bool": _compared(_truth, operator.eq),
    "IpAddress": _is_in_network,
    **{f"Numeric{name}": _compared(_number, compare) for name, compare in _COMPARISONS.items()},
    **{f"Date{name}": _compared(_moment_s, compare) for name, compare in _COMPARISONS.items()},
}
_NEGATED: Final = {
    "StringNotEquals": "StringEquals",
    "StringNotEqualsIgnoreCase": "StringEqualsIgnoreCase",
    "StringNotLike": "StringLike",
    "ArnNotEquals": "ArnEquals",
    "ArnNotLike": "ArnLike",
    "NotIpAddress": "IpAddress",
    "NumericNotEquals": "NumericEquals",
    "DateNotEquals": "DateEquals",
}
_OPERATORS: Final = _TESTS | {name: _TESTS[positive] for name, positive in _NEGATED.items()}
"""The function that tests (policy's value, request's value) for each operator. Negation is applied separately."""
