"""Parses all kinds of policy: of a bucket or a table, of an identity, and the trust policy of a role.

It also refuses conditions that cannot have the effect that their author expects, using the table of condition keys.

A policy that we could not enforce exactly is refused when it is put, because ignoring a condition may grant what
it was meant to deny.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final, Literal, TypeVar

import msgspec

from impl.access.condition_keys import EXISTING_TAG, SERVICES, SESSION_CLAIMS, TOKEN_CLAIM, ConditionKey, find
from impl.access.names import ON_BUCKETS, ON_OBJECTS, S3_ARN, normalised
from impl.access.policy.conditions import condition, known_key
from impl.access.policy.patterns import PATTERN_CHARS_MAX, keys_in, matches, searched_chars
from impl.access.policy.statements import ALLOW, DENY, Pick, Policy, Principals, Statement, deny_all
from impl.access.policy.web_trust import check_subjects
from impl.base.memoize import memoize
from impl.base.s3_errors import MalformedPolicy
from impl.base.text import parse_json

Text = TypeVar("Text", str, bytes)

POLICY_BYTES_MAX: Final = 20 * 1024
ACTION_CHARS_MAX: Final = 128
"""The maximum length of an action pattern, which is twice the length of the longest action.

A limit is needed because each pattern is compared with all actions.
"""
SEARCHED_CHARS_MAX: Final = 1024
"""The maximum sum of `searched_chars` over all patterns of a policy.

The limit bounds the cost of matching, which any client can cause, once for each object key in its request.
"""
VARIABLE_CHARS: Final = 64
"""The number of characters that each variable in a searched pattern adds towards `SEARCHED_CHARS_MAX`."""

_CALLERS: Final = frozenset({"AWS", "CanonicalUser"})
_TRUSTED: Final = frozenset({"AWS", "Federated", "Service"})
_ACTION: Final = re.compile(r"\*|[A-Za-z0-9-]+:[A-Za-z0-9*?]+")

_Strings = str | list[str]
_Scalar = str | bool | int | float


class _Statement(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    effect: Literal["Allow", "Deny"]
    sid: str = ""
    principal: str | dict[str, _Strings] | None = None
    not_principal: str | dict[str, _Strings] | None = None
    action: _Strings | None = None
    not_action: _Strings | None = None
    resource: _Strings | None = None
    not_resource: _Strings | None = None
    condition: dict[str, dict[str, _Scalar | list[_Scalar]]] = {}

    @property
    def names_resources(self) -> bool:
        return self.resource is not None or self.not_resource is not None

    def patterns(self) -> Iterator[str]:
        """Yield every string in which wildcards apply: actions, resources, and values of Like and Arn operators."""
        for strings in (self.action, self.not_action, self.resource, self.not_resource):
            yield from (strings,) if isinstance(strings, str) else strings or ()
        for name, keys in self.condition.items():
            if "Like" in name or "Arn" in name:
                for values in keys.values():
                    yield from map(_plain, values if isinstance(values, list) else [values])


class _Document(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    statement: _Statement | list[_Statement]
    version: Literal["2012-10-17", "2008-10-17"] = "2008-10-17"
    id: str = ""


@memoize()
def parse(document: bytes, bucket: str, is_stored: bool = False) -> Policy:
    """Parse and validate the JSON policy of the named bucket. Results are cached.

    Raises:
        MalformedPolicy: The policy is invalid, or could not be enforced exactly. The message says why.
    """

    def checked(parsed: _Statement) -> Principals:
        actions, is_not_action = _actions(parsed)
        resources, is_not_resource = _resources(parsed)
        for resource in resources:
            _check_resource(resource, bucket)
        for action in actions:
            _check_action(action, resources, bucket, is_any=is_not_action or is_not_resource)
        return _principals(parsed, _CALLERS | {"Service"})

    return _policy(document, "the bucket's policy", checked, "s3", is_stored)


@memoize(2 * 1024 * 1024)
def parse_identity(document: str, label: str, is_stored: bool = False) -> Policy:
    """Parse and validate the JSON policy of a user, group, role or session. Results are cached.

    The policy may name the actions of any service, but no principals. `label` names the policy in explanations.

    Raises:
        MalformedPolicy: The policy is invalid, or could not be enforced exactly.
    """

    def checked(parsed: _Statement) -> None:
        if parsed.principal is not None or parsed.not_principal is not None:
            raise MalformedPolicy("Policy document should not specify a principal.")
        for resource in _resources(parsed)[0]:
            if len(resource) > PATTERN_CHARS_MAX or not (resource == "*" or resource.startswith("arn:")):
                raise MalformedPolicy(f'Resource {resource[:200]} must be in ARN format or "*".')

    return _policy(document.encode(), label, checked, None, is_stored)


@memoize()
def parse_trust(document: str, label: str, is_stored: bool = False) -> Policy:
    """Parse and validate a trust policy, which says who may assume a role. Results are cached.

    The policy may name only `sts:` actions, and no resources. `label` names the policy in explanations.

    Raises:
        MalformedPolicy: The policy is invalid, could not be enforced exactly, or admits every token of an issuer.
    """

    def checked(parsed: _Statement) -> Principals:
        if parsed.names_resources:
            raise MalformedPolicy("Has prohibited field Resource")
        if not all(action.lower().startswith("sts:") for action in _actions(parsed)[0]):
            raise MalformedPolicy("AssumeRole policy may only specify STS AssumeRole actions.")
        return _principals(parsed, _TRUSTED)

    policy = _policy(document.encode(), label, checked, "sts", is_stored)
    if not is_stored:
        check_subjects(policy.statements)
    return policy


def parse_attached(
    document: str, label: str, arn_start: str, actions: Sequence[str], is_stored: bool = False
) -> Policy:
    """Parse and validate the policy of a resource outside S3, such as a table. Results are not cached.

    Args:
        label: The name of the policy in explanations.
        arn_start: The prefix that every resource in the policy must have, unless it is "*".
        actions: All actions of the resource's service. Each action in the policy must match one of them.

    Raises:
        MalformedPolicy: The policy is invalid, or could not be enforced exactly.
    """

    def checked(parsed: _Statement) -> Principals:
        for action in _actions(parsed)[0]:
            if not any(matches(action.lower(), known.lower()) for known in actions):
                raise MalformedPolicy(f"Policy has invalid action: {action}")
        for resource in _resources(parsed)[0]:
            if len(resource) > PATTERN_CHARS_MAX or not (resource == "*" or resource.startswith(arn_start)):
                raise MalformedPolicy(f'Policy has invalid resource: {resource[:200]}; use "*" or {arn_start}...')
        return _principals(parsed, _CALLERS)

    return _policy(document.encode(), label, checked, actions[0].partition(":")[0], is_stored)


def or_deny_all(parser: Callable[[Text, str, bool], Policy], document: Text, name: str) -> Policy:
    """Parse a stored policy, or return a policy that denies everything if the document cannot be parsed.

    A stored policy may be unreadable because a newer server wrote it.
    """
    try:
        return parser(document, name, True)
    except MalformedPolicy:
        return deny_all(name, "unreadable")


def _policy(
    document: bytes,
    label: str,
    checked: Callable[[_Statement], Principals | None],
    service: str | None,
    is_stored: bool,
) -> Policy:
    """Parse a policy of any kind, or raise `MalformedPolicy`.

    Args:
        checked: Validates a statement by the rules for this kind of policy, and returns its principals.
        service: The service of the resource that has the policy, or None for the policy of an identity.
        is_stored: Whether the policy is in force already. It then only has to be enforceable, because an earlier
            release may have accepted a repeated Sid, or a condition without an effect.
    """
    parsed = _document(document)
    statements = parsed.statement if isinstance(parsed.statement, list) else [parsed.statement]
    if not statements:
        raise MalformedPolicy("Missing required field Statement")
    patterns = [pattern for statement in statements for pattern in statement.patterns() if searched_chars(pattern)]
    searched = sum(searched_chars(pattern) + VARIABLE_CHARS * pattern.count("${") for pattern in patterns)
    if searched > SEARCHED_CHARS_MAX:
        raise MalformedPolicy(
            f"The policy's patterns have {searched} characters between two * or in a pattern with ?; up to "
            f"{SEARCHED_CHARS_MAX} are allowed"
        )
    with_variables = parsed.version == "2012-10-17"
    read = [_statement(one, number, checked(one), with_variables) for number, one in enumerate(statements, 1)]
    if not is_stored:
        if service in (None, "sts"):
            _check_sids(statements)
        _check_condition_keys(statements)
        check_applicable(read, service)
    return Policy(label, read, len(document))


def _check_condition_keys(statements: Sequence[_Statement]) -> None:
    for statement in statements:
        for name, keys in statement.condition.items():
            if not keys:
                raise MalformedPolicy(f"Policy has a condition without a key: {name[:80]}; add one, or remove it")


def _check_sids(statements: Sequence[_Statement]) -> None:
    """Raise `MalformedPolicy` if a Sid is repeated (IAM User Guide, "IAM JSON policy elements: Sid")."""
    for sid, count in Counter(statement.sid for statement in statements).items():
        if sid and count > 1:
            raise MalformedPolicy(f"Statement IDs (SID) in a single policy must be unique: {sid[:80]} is repeated")


def _document(document: bytes) -> _Document:
    if len(document) > POLICY_BYTES_MAX:
        raise MalformedPolicy(f"The policy has {len(document)} bytes; up to {POLICY_BYTES_MAX} are allowed")
    try:
        raw = parse_json(document.decode())
    except ValueError as error:
        raise MalformedPolicy(f"This policy contains invalid Json: {error}") from None
    try:
        return msgspec.convert(raw, _Document)
    except msgspec.ValidationError as error:
        raise MalformedPolicy(f"The policy is not valid: {error}") from None


def _statement(parsed: _Statement, number: int, principals: Principals | None, with_variables: bool) -> Statement:
    actions, is_not_action = _actions(parsed)
    resources, is_not_resource = _resources(parsed) if parsed.names_resources else (("*",), False)
    tests = [
        (name, key, [_plain(value) for value in (values if isinstance(values, list) else [values])])
        for name, keys in parsed.condition.items()
        for key, values in keys.items()
    ]
    texts = (*resources, *(value for _, _, values in tests for value in values))
    variables = frozenset(keys_in(texts if with_variables else ()))
    for key in variables:
        if (known := find(key)) is None or known.is_list or key.lower().startswith(EXISTING_TAG):
            raise MalformedPolicy(f"Policy has an invalid variable: {key[:80]} cannot be used as one here")
    return Statement(
        label=parsed.sid or str(number),
        effect=ALLOW if parsed.effect == "Allow" else DENY,
        principals=principals,
        actions=Pick([action.lower() for action in actions], is_not_action),
        resources=Pick(resources, is_not_resource, with_variables),
        conditions=tuple(condition(*test, with_variables) for test in tests),
        keys=variables | {key for _, key, _ in tests},
    )


def _actions(parsed: _Statement) -> tuple[tuple[str, ...], bool]:
    value, is_negated = _one_of("Action", parsed.action, parsed.not_action)
    actions = _strings("Action", value)
    for action in actions:
        if len(action) > ACTION_CHARS_MAX or not _ACTION.fullmatch(action):
            raise MalformedPolicy(f"Policy has invalid action: {action[:200]}")
    return actions, is_negated


def _resources(parsed: _Statement) -> tuple[tuple[str, ...], bool]:
    value, is_negated = _one_of("Resource", parsed.resource, parsed.not_resource)
    return tuple(map(normalised, _strings("Resource", value))), is_negated


def _one_of(name: str, positive: Any, negative: Any) -> tuple[Any, bool]:
    if (positive is None) == (negative is None):
        raise MalformedPolicy(f"A statement needs {name} or Not{name}, and not both")
    return (positive, False) if positive is not None else (negative, True)


def _strings(name: str, value: _Strings) -> tuple[str, ...]:
    strings = (value,) if isinstance(value, str) else tuple(value)
    if not strings:
        raise MalformedPolicy(f"{name} is empty")
    return strings


def _principals(parsed: _Statement, kinds: frozenset[str]) -> Principals:
    value, is_negated = _one_of("Principal", parsed.principal, parsed.not_principal)
    if is_negated and parsed.effect == "Allow":
        raise MalformedPolicy(
            "Allow with NotPrincipal is not supported: it would admit everyone else, even anonymously"
        )
    groups = {"AWS": "*"} if value == "*" else value if isinstance(value, dict) and value.keys() <= kinds else {}
    names = [
        normalised(name) if kind in _CALLERS else f"{kind} {normalised(name)}"  # no account has a space in its name
        for kind, group in groups.items()
        for name in _strings("Principal", group)
    ]
    if not names or any(not name or ("*" in name and name != "*") for name in names):
        raise MalformedPolicy(f'Invalid principal in policy: {str(value)[:200]}; use "*", or {{"AWS": [names]}}')
    for name in names:
        if name.startswith("Service ") and not name.endswith(".amazonaws.com"):
            raise MalformedPolicy(f"Invalid principal in policy: {name[:200]}; a service's name ends in .amazonaws.com")
    return Principals(frozenset(names), is_negated)


def _check_action(action: str, resources: Sequence[str], bucket: str, is_any: bool) -> None:
    on_buckets, on_objects = _kinds_of_action(action.lower())
    if not on_buckets and not on_objects:
        raise MalformedPolicy(f"Policy has invalid action: {action[:200]}")
    names = [resource.removeprefix(S3_ARN) for resource in resources]
    has_bucket = any(matches(name, bucket) for name in names)
    has_objects = any("/" in name or "*" in name for name in names)
    if not is_any and not (on_buckets and has_bucket) and not (on_objects and has_objects):
        raise MalformedPolicy(f"Action does not apply to any resource(s) in statement: {action[:200]}")


@memoize()
def _kinds_of_action(pattern: str) -> tuple[bool, bool]:
    """Return whether a lower-case pattern matches any action on buckets, and whether it matches any on objects."""
    on_buckets = any(matches(pattern, known.lower()) for known in ON_BUCKETS)
    return on_buckets, any(matches(pattern, known.lower()) for known in ON_OBJECTS)


def _check_resource(resource: str, bucket: str) -> None:
    name = resource.removeprefix(S3_ARN)
    if len(name) > PATTERN_CHARS_MAX or name == resource or not matches(name.partition("/")[0], bucket):
        raise MalformedPolicy(f"Policy has invalid resource: {resource[:200]}; use {S3_ARN}{bucket}, or that with /*")


def _plain(value: _Scalar) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


def check_applicable(statements: Sequence[Statement], service: str | None) -> None:
    """Check that the conditions in a policy can have an effect.

    Args:
        service: The service of the resource that has the policy, such as "s3", or None for the policy of an identity.

    Raises:
        MalformedPolicy: A condition key applies to none of its statement's actions, or a Deny can never match because
            this server never sets its key.
    """
    for statement in statements:
        for key, name in {known_key(name): name for name in sorted(statement.keys)}.items():
            _check_key(statement, name, key, service)
    denials = [statement for statement in statements if statement.effect is DENY]
    # AWS's guide pairs "deny if the MFA is old" with "deny if there is no MFA"; the second one protects
    denied_if_absent = {condition.key for one in denials for condition in one.conditions if condition.holds({})}
    for statement in denials:
        _check_can_deny(statement, {condition.key for condition in statement.conditions} - denied_if_absent, service)


def _check_can_deny(statement: Statement, needed: Iterable[str], service: str | None) -> None:
    for key in dict.fromkeys(map(known_key, sorted(needed))):
        if not _includes_any(statement, key.set_for, service):
            raise MalformedPolicy(
                f"Statement {statement.label[:80]} can never deny a request: {key.name} has no value for its actions "
                f"here ({key.meaning}). Remove the statement, or also deny requests without the key."
            )


def _check_key(statement: Statement, name: str, key: ConditionKey, service: str | None) -> None:
    if key is TOKEN_CLAIM and service != "sts":
        raise MalformedPolicy(
            f"Only a trust policy can test the claim {name[:200]}; use a session tag, or {', '.join(SESSION_CLAIMS)}"
        )
    if not _includes_any(statement, key.actions, service):
        raise MalformedPolicy(
            f"Conditions do not apply to combination of actions and resources in statement {statement.label[:80]}: "
            f"use {name[:80]} with {', '.join(key.actions)[:400]}"
        )


def _includes_any(statement: Statement, actions: Iterable[str], service: str | None) -> bool:
    """Return whether a statement covers any of these actions. The result is true if it names an unknown service."""
    named = {pattern.partition(":")[0] for pattern in statement.actions.patterns if not statement.actions.negated}
    if named - SERVICES - {"*"}:
        return True
    for action in map(str.lower, actions):
        prefix, _, name = action.partition(":")
        is_included = statement.actions.has(action, {}) or (name == "*" and prefix in named)
        if action == "*" or (service in (None, prefix) and is_included):
            return True
    return False
