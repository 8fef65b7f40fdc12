"""Pure functions that build the evaluator's `Principal` for a user, a role, an access key or a session."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from impl.access.iam.account import BUILT_IN, Account
from impl.access.iam.records import AccessKey, Group, ManagedPolicy, PolicyHolder, Role, User
from impl.access.iam.sessions import IamSession, SessionPolicies
from impl.access.names import account_id, sts_arn
from impl.access.policy import Policy, deny_all, or_deny_all, parse_identity
from impl.access.policy_conditions import iso_time, of_tags
from impl.access.principal import BOUNDARY, SESSION_POLICY, Limit, Principal, bound_name, described, of_account


def of_holder(account: Account, holder: PolicyHolder, is_operator: bool) -> Principal:
    """Return the principal for a user or a role, with its policies, its groups' policies and its boundary.

    Args:
        holder: The user or role. The policy simulator may also pass a group.
        is_operator: Whether the account has only root keys, so that its policies can grant `admin:` actions.
    """
    arn = account.arn(holder)
    context = {
        **described(account.name, "AssumedRole" if isinstance(holder, Role) else "User", arn, holder.unique_id),
        **of_tags("aws:principaltag/", holder.tags),
    }
    holders = [holder]
    if isinstance(holder, User):
        context["aws:username"] = holder.name
        holders += [account.get(Group, name) for name in holder.groups]
    policies = tuple(policy for each in holders for policy in _policies_of(account, each))
    limits = (Limit(BOUNDARY, (_managed([account], holder.boundary),)),) if holder.boundary else ()
    names = frozenset({arn, holder.unique_id, bound_name(arn, holder.unique_id)})
    return Principal(account.name, arn, names, context, policies, limits, is_operator=is_operator)


def of_key(account: Account, key: AccessKey, is_operator: bool) -> Principal:
    """Return the principal for an IAM access key: its user or account, limited by the key's own policy, if any."""
    if key.user:
        owner = of_holder(account, account.get(User, key.user), is_operator)
    else:
        owner = of_account(account.name, key.name)
    limits = (_limit((), "key policy", SessionPolicies(key.policy)),) if key.policy else ()
    return replace(owner, names=owner.names | {key.name}, limits=(*owner.limits, *limits))


def assumed(role: Principal, caller: Principal) -> Principal:
    """Return the principal of an assumed role, further limited by the caller's session and key policies.

    Without these limits, a caller could escape its restrictions by assuming a role.
    """
    return replace(role, limits=(*role.limits, *caller.narrowing))


def of_session(accounts: Sequence[Account], parent: Principal, session: IamSession) -> Principal:
    """Return the principal for a session: its parent's rights, plus the session's name, tags and limits.

    Args:
        accounts: The accounts in which the session's managed policies are looked up. Each such policy belongs to the
            account in which its limit was set.
        parent: The principal of the assumed role, or of the key with which the session was created.
    """
    arn = parent.arn
    context = {**parent.context, **session.context, **of_tags("aws:principaltag/", session.tags)}
    context |= {"aws:tokenissuetime": iso_time(session.issued_s), "aws:multifactorauthpresent": "false"}
    if session.name:
        arn, unique_id = named_session(parent.account, session)
        context["aws:userid"] = unique_id
    limits = tuple(_limit(accounts, SESSION_POLICY, policies) for policies in session.limits)
    names = {arn, bound_name(arn, session.roles[-1].unique_id)} if session.roles else {arn}
    return replace(parent, arn=arn, names=parent.names | names, context=context, limits=(*parent.limits, *limits))


def named_session(account: str, session: IamSession) -> tuple[str, str]:
    """Return the ARN and the unique id of a role's session, or of a federated user if the session has no role."""
    if not session.roles:
        return sts_arn(account, f"federated-user/{session.name}"), f"{account_id(account)}:{session.name}"
    role = session.roles[-1]
    return sts_arn(account, f"assumed-role/{role.name}/{session.name}"), f"{role.unique_id}:{session.name}"


def _policies_of(account: Account, holder: PolicyHolder) -> Iterator[Policy]:
    for name, document in holder.inline.items():
        yield or_deny_all(parse_identity, document, f"policy {name} of {holder.kind} {holder.name}")
    for arn in holder.attached:
        yield _managed([account], arn)


def _managed(accounts: Sequence[Account], arn: str) -> Policy:
    policy = next(filter(None, (account.at(ManagedPolicy, arn) for account in accounts)), BUILT_IN.get(arn))
    if policy is None:
        return deny_all(arn, "missing")
    return or_deny_all(parse_identity, policy.versions[policy.default].document, f"policy {policy.name}")


def _limit(accounts: Sequence[Account], kind: str, policies: SessionPolicies) -> Limit:
    inline = [or_deny_all(parse_identity, policies.document, f"the {kind}")] if policies.document else []
    return Limit(kind, (*inline, *(_managed(accounts, arn) for arn in policies.arns)))
