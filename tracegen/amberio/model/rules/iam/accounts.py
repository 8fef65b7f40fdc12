"""The model's rules for tenants, access keys, reports about an account, and the policy simulator."""

from collections.abc import Iterator
from dataclasses import replace
from itertools import product
from typing import Final

from tracegen.amberio.model.identities import (
    HOLDERS,
    PADDED_CHARS,
    PROVIDER,
    AccessKey,
    Entity,
    Tenant,
)
from tracegen.amberio.model.patterns import PRESENT, Unordered
from tracegen.amberio.model.policies import effects, listed, tested_keys
from tracegen.amberio.model.principals import (
    Principal,
    account_id,
    canonical_id,
    iam_arn,
    issued_keys,
    names_of,
    of_entity,
)
from tracegen.amberio.model.request import Request, read, rule
from tracegen.amberio.model.rules.iam import calls
from tracegen.amberio.model.rules.iam.calls import ABSENT, authorize, every, for_each, target
from tracegen.amberio.model.state import REGION, State
from tracegen.amberio.model.steps import ACCOUNTS, ROOT, Chosen, Document, Step

SIMULATED_BYTES_MAX: Final = 1_000_000
"""The number of policy bytes to evaluate above which the server may refuse a policy simulation.

The value is a little below the limit in docs/operate/security.md, as the model only estimates the size of policies.
"""
NEVER_HELD: Final = ("MFADevices", "SSHPublicKeys", "ServiceSpecificCredentials", "SigningCertificates")


@rule("iam:CreateTenant")
def create_tenant(request: Request) -> Document:
    calls.caller_of(request)
    name, state = request["TenantName"], request.state
    policies = [each.settings.get("policy") for each in state.buckets.values()]
    policies += [each.fields.get(calls.TRUST) for each in state.entities.values()]
    named = {who for policy in policies if policy for each in policy["Statement"] for who in listed(each["Principal"])}
    named |= {each.owner for each in state.buckets.values()}
    request.check(name not in (ROOT, *ACCOUNTS, *state.tenants), calls.EXISTS)
    request.check(request["AcceptGrants"] or named.isdisjoint(names_of(name)), calls.EXISTS)
    state.tenants[name], state.accounts[name] = Tenant(request.now()), request.chosen("AccountKey")
    return {"Tenant": _tenant(state, name), **_new_key(request, name, None)}


@rule("iam:UpdateTenant", "iam:DeleteTenant")
def update_tenant(request: Request) -> Document:
    calls.caller_of(request)
    name, state = request["TenantName"], request.state
    state.tenants[name] = calls.tenant_of(request, name)._replace(status=request["Status"] or "Deleted")
    if request.step.name == "UpdateTenant":
        return {"Tenant": _tenant(state, name)}
    request.check(not every(state, name) and all(each.owner != name for each in state.buckets.values()), calls.IN_USE)
    return {}


@rule("iam:ListTenants")
def list_tenants(request: Request) -> Document:
    calls.caller_of(request)
    return {"Tenants": [_tenant(request.state, name) for name in tenants(request.state)]}


def tenants(state: State) -> list[str]:
    """Return the sorted names of all tenants that have not been deleted."""
    return sorted(name for name, each in state.tenants.items() if each.status != "Deleted")


def _tenant(state: State, name: str) -> Document:
    ids = {"AccountId": account_id(name), "CanonicalUserId": canonical_id(name)}
    return {"TenantName": name, "Status": state.tenants[name].status, "CreateDate": state.tenants[name].created, **ids}


def restore(state: State, saved: State, account: str, *, may_replace: bool) -> str:
    """Restore an account's IAM records into `state` from the configuration backup `saved`.

    Returns:
        The result as ImportConfiguration reports it: "same", "created", "replaced", or "different" if the account
            differs and is left unchanged because `may_replace` is false.
    """
    if _records(state, account) == _records(saved, account):
        return "same"
    if account in state.accounts and not may_replace:
        return "different"
    result = "replaced" if account in state.accounts else "created"
    state.accounts[account] = saved.accounts[account]
    state.tenants |= {name: each for name, each in saved.tenants.items() if name == account}
    state.entities = {each.id: each for each in state.entities.values() if each.account != account}
    state.entities |= {each.id: each for each in every(saved, account)}
    for key_id, key in (saved.access_keys | state.access_keys).items():
        if key.account == account:
            state.access_keys[key_id] = saved.access_keys.get(key_id, key._replace(status="Deleted"))
    return result


def _records(state: State, account: str) -> object:
    entities = {each.id: (each, keys_of(state, account, each)) for each in every(state, account)}
    return state.accounts.get(account), state.tenants.get(account), keys_of(state, account, None), entities


# -- access keys


@rule("iam:CreateAccessKey")
def create_key(request: Request) -> Document:
    account, user = calls.user_or_self(request)
    request.check(user or account in request.state.tenants, calls.UNUSABLE)
    return _new_key(request, account, user)


@rule("iam:UpdateAccessKey", "iam:DeleteAccessKey")
def update_key(request: Request) -> None:
    keys, key_id = request.state.access_keys, request["AccessKeyId"]
    request.require(key_id in keys_of(request.state, *calls.user_or_self(request)), ABSENT)
    keys[key_id] = keys[key_id]._replace(status=request["Status"] or "Deleted")


@rule("iam:ListAccessKeys")
def list_keys(request: Request) -> Document:
    return {"AccessKeyMetadata": Unordered(list(keys_of(request.state, *calls.user_or_self(request)).values()))}


def keys_of(state: State, account: str, user: Entity | None) -> dict[Chosen, Document]:
    """Return the entries of ListAccessKeys by key id, for a user or, if `user` is None, for the tenant itself."""
    return {
        key_id: {"UserName": user and user.name, "AccessKeyId": key_id, "Status": key.status, "CreateDate": key.created}
        for key_id, key in state.access_keys.items()
        if key.account == account and key.user == (user and user.id) and key.status != "Deleted"
    }


def _new_key(request: Request, account: str, user: Entity | None) -> Document:
    key_id = request.chosen("AccessKeyId")
    request.state.access_keys[key_id] = AccessKey(account, user.id if user else None, request.now(), request["Policy"])
    keys = keys_of(request.state, account, user)
    request.check(len(keys) <= calls.QUOTAS["AccessKeysPerUser"], calls.OVER_QUOTA)
    return {"AccessKey": {**keys[key_id], "SecretAccessKey": request.chosen("SecretAccessKey")}}


# -- reports, and what AWS has and Amberio does not


@rule("iam:GetAccountSummary")
def get_summary(request: Request) -> Document:
    kinds = {**{f"{kind}s": kind for kind in HOLDERS}, "Policies": "Policy", "Providers": PROVIDER}
    counts = {name: len(every(request.state, authorize(request), kind)) for name, kind in kinds.items()}
    return {"SummaryMap": counts | {f"{name}Quota": most for name, most in calls.QUOTAS.items()}}


@rule("iam:ListAccountAliases")
def list_aliases(request: Request) -> Document:
    return {"AccountAliases": [authorize(request)]}


@rule(*for_each((*NEVER_HELD, "VirtualMFADevices", "InstanceProfilesForRole"), "List{}"))
@rule("iam:GetLoginProfile", "iam:DeleteLoginProfile")
def find_nothing(request: Request) -> Document:
    name = request.step.name
    admit = authorize if "Virtual" in name else target if "Role" in name else calls.user_or_self
    admit(request)
    return {} if name.startswith("List") else request.fail(ABSENT)


# -- the simulator


@rule("iam:SimulateCustomPolicy", "iam:SimulatePrincipalPolicy")
def simulate(request: Request) -> Document:
    principal = _simulated(request)
    if boundary := request["PermissionsBoundaryPolicyInputList"]:
        principal = replace(principal, limits=(tuple(boundary),))
    cases = [*product(request.require(request["ActionNames"], calls.UNUSABLE), request["ResourceArns"] or ["*"])]
    values = max([1, *(len(each["ContextKeyValues"]) for each in request["ContextEntries"] or ())])
    least = PADDED_CHARS if "large_bodies" in request.state.features else 0
    if sum(max(least, len(str(each))) for each in principal.all_policies) * len(cases) * values > SIMULATED_BYTES_MAX:
        request.may_fail("400 InvalidInput")
    return {"EvaluationResults": [_result(request, principal, *case) for case in cases]}


@rule("iam:GetContextKeysForCustomPolicy", "iam:GetContextKeysForPrincipalPolicy")
def get_context_keys(request: Request) -> Document:
    return {"ContextKeyNames": sorted(tested_keys(_simulated(request).all_policies))}


def _simulated(request: Request) -> Principal:
    given = tuple(request["PolicyInputList"] or ())
    if not request["PolicySourceArn"]:
        return Principal(authorize(request), arns=("nobody",), policies=given)
    principal = of_entity(request.state, target(request))
    return replace(principal, policies=principal.policies + given)


def _result(request: Request, principal: Principal, action: str, resource: str) -> Document:
    given = {each["ContextKeyName"]: each["ContextKeyValues"] for each in request["ContextEntries"] or ()}
    owner = next((each for each in ACCOUNTS if iam_arn(each) == request["ResourceOwner"]), principal.account)
    decision = principal.decide(action, resource, owner, {"aws:SecureTransport": None, **given})
    known = {"aws:RequestedRegion": REGION, **principal.keys, **given}
    is_within = effects(sum(principal.limits, ()), action, resource, known) == {"Allow"}
    return {
        "EvalActionName": action,
        "EvalResourceName": resource,
        "EvalDecision": decision,
        "MatchedStatements": [] if decision == "implicitDeny" else [{"SourcePolicyId": PRESENT}],
        "MissingContextValues": sorted(tested_keys(principal.all_policies, action) - known.keys()),
        "PermissionsBoundaryDecisionDetail": principal.limits and {"AllowedByPermissionsBoundary": is_within},
    }


def _named_actions(principal: Principal) -> list[str]:
    """Return GetObject, and the actions that a principal's policies name without wildcards."""
    statements = (each for policy in principal.all_policies for each in policy["Statement"])
    named = {action for each in statements for action in listed(each.get("Action") or each["NotAction"])}
    return sorted({"s3:GetObject", *(action for action in named if "*" not in action)})


def read_back(state: State) -> Iterator[Step]:
    """Yield reads of all IAM records and of each user's and role's rights, and a call with each key and session."""
    if state.tenants:
        yield read("iam:ListTenants")
    for account in dict.fromkeys(each.account for each in state.entities.values()):
        caller, tenant = (ROOT, account) if account in state.tenants else (account, None)
        yield Step(0, caller, "iam:GetAccountAuthorizationDetails", Tenant=tenant)
        for user in every(state, account, "User"):
            yield Step(0, caller, "iam:ListAccessKeys", Tenant=tenant, UserName=user.name)
        for holder in every(state, account, "User", "Role"):
            actions = _named_actions(of_entity(state, holder))
            yield Step(
                0, caller, "iam:SimulatePrincipalPolicy", Tenant=tenant, PolicySourceArn=holder.arn, ActionNames=actions
            )
        for provider in every(state, account, PROVIDER):
            yield Step(0, caller, f"iam:Get{PROVIDER}", Tenant=tenant, OpenIDConnectProviderArn=provider.arn)
    yield from (Step(0, key_id, "sts:GetCallerIdentity") for key_id in issued_keys(state))
