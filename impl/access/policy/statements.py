"""A parsed policy, and what it says about a request: an explicit denial beats a permission."""

from collections.abc import Collection, Iterable, Sequence
from enum import IntEnum
from functools import cached_property
from typing import Final

import msgspec

from impl.access.policy.conditions import PolicyCondition
from impl.access.policy.patterns import expanded, literal, matches
from impl.access.policy_conditions import Context

INDEXED_ACTIONS_MAX: Final = 256


class Decision(IntEnum):
    """What a policy or an ACL says. Of several decisions, the greatest wins."""

    SILENT = 0
    ALLOW_ACCOUNT = 1
    """Allows the caller's account, which decides by its own policies which of its users and roles may act."""
    ALLOW = 2
    DENY = 3


SILENT, ALLOW_ACCOUNT, ALLOW, DENY = Decision


class AccessRequest(msgspec.Struct, frozen=True):
    """A request to be authorised. A principal may mean the caller by `names`, and its account by `account_names`.

    `shared` keeps the outcome of each condition that is the same for all objects of a request. Pass it on from one
    object to the next, and such a condition is evaluated only once. While `lacks_tags`, the object's tags are unknown,
    and the worst is assumed of them. Conditions on the `waived` prefixes of keys count in the caller's favour.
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
        """Whether the condition of a statement with this effect holds."""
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
    """The actions or resources of a statement: what matches any of the patterns, or none if `negated`."""

    def __init__(self, patterns: Sequence[str], negated: bool = False, with_variables: bool = False) -> None:
        self.patterns = tuple(patterns)
        self.negated = negated
        self._variable = tuple(pattern for pattern in patterns if with_variables and "${" in pattern)
        fixed = set(patterns).difference(self._variable)
        self._others = tuple(sorted(pattern for pattern in fixed if "?" in pattern or "*" in pattern[:-1]))
        self._exact = fixed.difference(self._others)
        self._prefixes = tuple(pattern[:-1] for pattern in self._exact if pattern.endswith("*"))

    def has(self, text: str, context: Context) -> bool:
        """Whether it includes this action or resource."""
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
        """Whether it includes the caller with these names."""
        return ("*" in self.names or not self.names.isdisjoint(names)) != self.negated


class Statement(msgspec.Struct, frozen=True):
    """One statement, with its actions in lower case. `label` is its Sid or its number.

    `principals` is None in the policy of an identity. `keys` are those of its conditions and variables, as written.
    """

    label: str
    effect: Decision
    principals: Principals | None
    actions: Pick
    resources: Pick
    conditions: tuple[PolicyCondition, ...] = ()
    keys: frozenset[str] = frozenset()

    def decide(self, request: AccessRequest) -> Decision:
        """What it says about a request for one of its actions."""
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
    """A policy. `label` names it in explanations; `keys` are the condition keys that it depends on, in lower case."""

    def __init__(self, label: str, statements: Iterable[Statement], size_bytes: int = 0) -> None:
        self.size_bytes = size_bytes
        self.label = label
        self.statements = tuple(statements)
        self.keys = frozenset(key.lower() for statement in self.statements for key in statement.keys)
        self._by_action: dict[str, tuple[Statement, ...]] = {}

    def about(self, action: str) -> tuple[Statement, ...]:
        """The statements that include an action."""
        found = self._by_action.get(action)
        if found is None:
            if len(self._by_action) >= INDEXED_ACTIONS_MAX:
                self._by_action.clear()
            found = tuple(statement for statement in self.statements if statement.actions.has(action.lower(), {}))
            self._by_action[action] = found
        return found

    def decide(self, request: AccessRequest) -> Decision:
        """What it says about a request. Raises InvalidRequest for a value that is too long to compare."""
        strongest = SILENT
        for statement in self.about(request.action):
            if (decision := statement.decide(request)) > strongest:
                strongest = decision
        return strongest

    def deciding(self, request: AccessRequest) -> Statement:
        """The first statement that yields the policy's decision, which must not be SILENT."""
        return max(self.about(request.action), key=lambda statement: statement.decide(request))

    def could_allow(self, actions: Collection[str], names: frozenset[str]) -> bool:
        """Whether it may allow such a caller any of these actions, on some resource and under some conditions."""
        return any(
            statement.effect is ALLOW and (statement.principals is None or statement.principals.has(names))
            for action in actions
            for statement in self.about(action)
        )

    def grants_by_name(self, names: frozenset[str]) -> bool:
        """Whether a statement that allows something names such a caller, other than by `*`."""
        return any(one.effect is ALLOW and one.principals and one.principals.names & names for one in self.statements)

    @cached_property
    def is_public(self) -> bool:
        """Whether it grants anything to callers that it does not name.

        As in S3 ("The meaning of public"), a condition on the caller's address or name makes a statement private, but
        only if it selects specific ones: excluding some, or including half the Internet, does not count.
        """
        return any(
            statement.effect is ALLOW
            and statement.principals is not None
            and "*" in statement.principals.names
            and not any(condition.narrows for condition in statement.conditions)
            for statement in self.statements
        )


def deny_all(label: str, why: str) -> Policy:
    """What takes the place of a policy that is missing or unreadable, since that may have denied anything."""
    return Policy(label, [Statement(f"({why})", DENY, None, Pick(["*"]), Pick(["*"]))])
