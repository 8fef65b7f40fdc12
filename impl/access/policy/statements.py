"""Parsed policies, and the decision of a single policy on a request. An explicit denial overrides a permission."""

from collections.abc import Collection, Iterable, Sequence
from enum import IntEnum
from functools import cached_property
from typing import Final

import msgspec

from impl.access.policy.conditions import PolicyCondition, admit_too_many_addresses
from impl.access.policy.patterns import expanded, literal, matches
from impl.access.policy_conditions import Context

INDEXED_ACTIONS_MAX: Final = 256


class Decision(IntEnum):
    """The decision of one statement, policy or ACL on a request. `SILENT` means that it neither allows nor denies.

    If several decisions apply, the one with the greatest value wins.
    """

    SILENT = 0
    ALLOW_ACCOUNT = 1
    """A grant to the caller's account, whose own policies decide which of its users and roles may use it."""
    ALLOW = 2
    DENY = 3


SILENT, ALLOW_ACCOUNT, ALLOW, DENY = Decision


class AccessRequest(msgspec.Struct, frozen=True):
    """An action on a resource, with everything that a policy needs to decide it.

    Attributes:
        resource: The ARN of the resource.
        names: The names by which a statement's Principal can denote the caller.
        context: The values of the condition keys.
        shared: A cache of the outcomes of conditions that are the same for all objects of a request. Pass the same
            dictionary for each object, so that these conditions are evaluated only once.
        account_names: The names by which a statement's Principal can denote the caller's account.
        lacks_tags: Whether the object's tags are unknown. Conditions on them are then decided against the caller.
        waived: Prefixes of the condition keys whose conditions are decided in the caller's favour.
    """

    action: str
    resource: str
    names: frozenset[str]
    context: Context
    shared: dict[PolicyCondition, bool] = {}
    account_names: frozenset[str] = frozenset()
    lacks_tags: bool = False
    waived: tuple[str, ...] = ()

    def meets(self, condition: PolicyCondition, effect: Decision) -> bool:
        """Return whether this request satisfies a condition in a statement with the given effect.

        The effect matters in two cases. A condition on unknown tags holds only in a Deny, and a waived condition holds
        only in an Allow.
        """
        if self.lacks_tags and condition.is_on_tags:
            return effect is DENY
        if condition.key.startswith(self.waived):
            return effect is not DENY
        if not condition.is_shared:
            return condition.holds(self.context)
        if condition not in self.shared:
            self.shared[condition] = condition.holds(self.context)
        return self.shared[condition]


class Pick:
    """The set of actions or resources that a statement covers, given as wildcard patterns.

    If `negated` is true, as for NotAction and NotResource, the set contains everything that matches no pattern.
    """

    def __init__(self, patterns: Sequence[str], negated: bool = False, with_variables: bool = False) -> None:
        self.patterns = tuple(patterns)
        self.negated = negated
        self._variable = tuple(pattern for pattern in patterns if with_variables and "${" in pattern)
        fixed = set(patterns).difference(self._variable)
        self._others = tuple(sorted(pattern for pattern in fixed if "?" in pattern or "*" in pattern[:-1]))
        self._exact = fixed.difference(self._others)
        self._prefixes = tuple(pattern[:-1] for pattern in self._exact if pattern.endswith("*"))

    def has(self, text: str, context: Context) -> bool:
        """Return whether the set contains an action or resource. `context` supplies the values of policy variables."""
        if text.startswith(self._prefixes) or text in self._exact:
            return not self.negated
        return self._search(text, context) != self.negated if self._others or self._variable else self.negated

    def _search(self, text: str, context: Context) -> bool:
        if self._others and any(matches(pattern, text) for pattern in self._others):
            return True
        return bool(self._variable) and any(
            matches(pattern, literal(text)) for pattern in expanded(self._variable, context, as_patterns=True)
        )


class Principals(msgspec.Struct, frozen=True):
    """The callers that a statement applies to, by name; `*` is everyone, including anonymous callers."""

    names: frozenset[str]
    negated: bool = False

    def has(self, names: frozenset[str]) -> bool:
        """Return whether the statement applies to a caller that is known by these names."""
        return ("*" in self.names or not self.names.isdisjoint(names)) != self.negated


class Statement(msgspec.Struct, frozen=True):
    """A parsed statement of a policy, with its actions in lower case.

    `label` is the statement's Sid, or else its number. `principals` is None in the policy of an identity. `keys` has
    the condition keys that its conditions and variables use, in their original spelling.
    """

    label: str
    effect: Decision
    principals: Principals | None
    actions: Pick
    resources: Pick
    conditions: tuple[PolicyCondition, ...] = ()
    keys: frozenset[str] = frozenset()

    def decide(self, request: AccessRequest) -> Decision:
        """Return the statement's effect if the principal, resource and conditions match, and otherwise `SILENT`.

        The caller must already have checked the action. An Allow that names only the requester's account gives
        `ALLOW_ACCOUNT`.
        """
        effect, principals = self.effect, self.principals
        if principals is not None and not principals.has(request.names):
            if principals.negated or not principals.has(request.account_names):
                return SILENT
            effect = ALLOW_ACCOUNT if effect is ALLOW else DENY
        if not self.resources.has(request.resource, request.context):
            return SILENT
        for condition in self.conditions:
            if not request.meets(condition, effect):
                return SILENT
        return effect


class Policy:
    """A parsed policy document, which decides requests.

    `label` names the policy in explanations. `keys` has all condition keys that the policy uses, in lower case.
    """

    def __init__(self, label: str, statements: Iterable[Statement], size_bytes: int = 0) -> None:
        self.size_bytes = size_bytes
        self.label = label
        self.statements = tuple(statements)
        self.keys = frozenset(key.lower() for statement in self.statements for key in statement.keys)
        self._by_action: dict[str, tuple[Statement, ...]] = {}

    def about(self, action: str) -> tuple[Statement, ...]:
        """Return the statements that cover an action, in their order in the policy."""
        found = self._by_action.get(action)
        if found is None:
            if len(self._by_action) >= INDEXED_ACTIONS_MAX:
                self._by_action.clear()
            found = tuple(statement for statement in self.statements if statement.actions.has(action.lower(), {}))
            self._by_action[action] = found
        return found

    def decide(self, request: AccessRequest) -> Decision:
        """Return the strongest decision of any statement on a request: `DENY` wins, and no match gives `SILENT`.

        Raises:
            InvalidRequest: A condition tests a value that is too long to compare.
        """
        strongest = SILENT
        for statement in self.about(request.action):
            if (decision := statement.decide(request)) > strongest:
                strongest = decision
        return strongest

    def deciding(self, request: AccessRequest) -> Statement:
        """Return the first statement that produces the policy's decision on a request, which must not be `SILENT`."""
        return max(self.about(request.action), key=lambda statement: statement.decide(request))

    def could_allow(self, actions: Collection[str], names: frozenset[str]) -> bool:
        """Return whether an Allow statement covers any of the actions for a caller with these names.

        Resources, conditions and denials are ignored, so only a false result is conclusive.
        """
        return any(
            statement.effect is ALLOW and (statement.principals is None or statement.principals.has(names))
            for action in actions
            for statement in self.about(action)
        )

    def grants_by_name(self, names: frozenset[str]) -> bool:
        """Return whether an Allow statement lists one of these principal names explicitly, rather than through `*`."""
        return any(one.effect is ALLOW and one.principals and one.principals.names & names for one in self.statements)

    @cached_property
    def is_public(self) -> bool:
        """Whether the policy grants anything to the principal `*` without restricting it to specific callers.

        As in S3 ("The meaning of public"), a condition on the caller's address or name makes a statement private, but
        only if it selects specific addresses or names. Excluding some, or including half the Internet, is not enough.
        The networks of all statements count together.
        """
        narrowing = [
            [condition for condition in statement.conditions if condition.narrows]
            for statement in self.statements
            if statement.effect is ALLOW and statement.principals is not None and "*" in statement.principals.names
        ]
        by_address = [each for each in narrowing if all(condition.key == "aws:sourceip" for condition in each)]
        return not all(narrowing) or admit_too_many_addresses(each[0] for each in by_address)


def deny_all(label: str, why: str) -> Policy:
    """Return a policy that denies everything, as the substitute for one that is missing or unreadable.

    The original policy might have denied anything. `why` is a word for explanations, such as "missing".
    """
    return Policy(label, [Statement(f"({why})", DENY, None, Pick(["*"]), Pick(["*"]))])
