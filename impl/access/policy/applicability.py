"""Refuses conditions that cannot have the effect that their author expects, using the table of condition keys. Pure."""

from collections.abc import Iterable, Sequence

from impl.access.condition_keys import SERVICES, SESSION_CLAIMS, TOKEN_CLAIM, Key
from impl.access.policy.conditions import known_key
from impl.access.policy.statements import DENY, Statement
from impl.s3_errors import MalformedPolicy


def check_applicable(statements: Sequence[Statement], service: str | None) -> None:
    """Raises MalformedPolicy for a key that applies to no action of its statement, and for a Deny that never matches.

    `service` is that of the resource which has the policy; None for the policy of an identity.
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


def _check_key(statement: Statement, name: str, key: Key, service: str | None) -> None:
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
    """Whether a statement includes any of these actions. One that names an unknown service is not judged."""
    named = {pattern.partition(":")[0] for pattern in statement.actions.patterns if not statement.actions.negated}
    if named - SERVICES - {"*"}:
        return True
    for action in map(str.lower, actions):
        prefix, _, name = action.partition(":")
        is_included = statement.actions.has(action, {}) or (name == "*" and prefix in named)
        if action == "*" or (service in (None, prefix) and is_included):
            return True
    return False
