"""The common parts of the rules for IAM and STS: authorization, and the lookup and display of entities."""

import re
from collections.abc import Iterable
from dataclasses import replace
from typing import Any, Final

from tracegen.amberio.model.access import tag_set
from tracegen.amberio.model.identities import PROVIDER, Entity, Tenant
from tracegen.amberio.model.patterns import Unordered
from tracegen.amberio.model.principals import (
    DENIED,
    Principal,
    entity_at,
    iam_arn,
    of_account,
    principal_of,
    tag_keys,
)
from tracegen.amberio.model.request import RULES, Check, Request
from tracegen.amberio.model.state import State
from tracegen.amberio.model.steps import ANONYMOUS, ROOT, Document

ABSENT: Final = "404 NoSuchEntity"
EXISTS: Final = "409 EntityAlreadyExists"
IN_USE: Final = "409 DeleteConflict"
OVER_QUOTA: Final = "409 LimitExceeded"
VALIDATION: Final = "400 ValidationError"
UNUSABLE: Final = "400 InvalidInput"
MALFORMED: Final = "400 MalformedPolicyDocument"
TRUST: Final = "AssumeRolePolicyDocument"
QUOTAS: Final = {
    **{"AccessKeysPerUser": 2, "GroupsPerUser": 10, "VersionsPerPolicy": 5},
    **{"AttachedPoliciesPerUser": 10, "AttachedPoliciesPerGroup": 10, "AttachedPoliciesPerRole": 10},
    **{"PolicySize": 6144, "UserPolicySize": 2048, "GroupPolicySize": 5120, "RolePolicySize": 10_240},
}
_FORMS: Final = {
    **dict.fromkeys(("UserName", "GroupName", "RoleName", "PolicyName"), r"[\w+=,.@-]+"),
    "Path": "/(.+/)?",
    "RoleArn": r"arn:aws:iam::\d{12}:role/.+",
    "MaxItems": r"[1-9]\d{0,2}|1000",
    "Status": "Active|Inactive",
    "SerialNumber": "(?!)",  # there are no MFA devices
}
_LEFT_TO_SESSIONS: Final = {
    "GetSessionToken": ("GetCallerIdentity", "AssumeRole"),
    "GetFederationToken": ("GetCallerIdentity",),
}


def for_each(kinds: Iterable[str], *names: str) -> list[str]:
    """Return the IAM operations that result from putting each kind of entity into each name template.

    For example, `for_each(("User", "Role"), "Tag{}")` returns `["iam:TagUser", "iam:TagRole"]`.
    """
    return [f"iam:{name.format(kind)}" for kind in kinds for name in names]


def kind_of(operation: str) -> str:
    """Return the kind of IAM entity that an operation acts on, such as "Role" for "AttachRolePolicy"."""
    named = [kind for kind in (PROVIDER, "Group", "User", "Role", "Policy") if kind in operation]
    return named[0] if named and "ForUser" not in operation else "User"


def check_parameters(request: Request) -> None:
    """Record an error for malformed parameters, duplicate tags or a malformed policy in an IAM or STS call.

    By convention, a step gives a valid policy as a document, and a malformed policy as a string.
    """
    request.check(
        all(re.fullmatch(_FORMS[name], str(each)) for name, each in request.given(*_FORMS).items()), VALIDATION
    )
    request.check(len({name.lower() for name in tags_of(request)}) == len(request["Tags"] or ()), UNUSABLE)
    request.check(not any(isinstance(request[name], str) for name in ("Policy", "PolicyDocument", TRUST)), MALFORMED)


def caller_of(request: Request) -> Principal:
    """Authenticate an IAM or STS call, validate its parameters, and return the principal as which it acts.

    An operator who passes Amberio's extra parameter `Tenant` acts as that tenant.

    Raises:
        Refusal: The caller is not authenticated or may not make this kind of call, or the tenant does not exist.
    """
    caller, name = principal_of(request), request.step.name
    request.require(caller.account != ANONYMOUS, "403 MissingAuthenticationToken")
    if session := request.state.sessions.get(request.step.caller):
        request.require(name in _LEFT_TO_SESSIONS.get(session.issued_by, [name]), DENIED)
    check_parameters(request)
    if request["Tenant"] or "Tenant" in name:
        action = "admin:ManageTenant" if request["Tenant"] else f"admin:{name}"
        request.require(caller.may(action, "*", ROOT) and not caller.is_narrowed, DENIED)
    if request["Tenant"]:
        tenant_of(request, request["Tenant"])
        return of_account(request["Tenant"])
    request.check(request.step.api == "sts" or RULES[request.step.operation].is_read or not caller.is_narrowed, DENIED)
    return caller


def authorize(request: Request, resource: str = "*", entity: Entity | None = None, action: str = "") -> str:
    """Authorize an IAM or STS call on the ARN `resource`, and return the name of the caller's account.

    Args:
        entity: The entity whose tags and permissions boundary supply condition keys.
        action: The IAM action to check. The default is the request's operation.

    Raises:
        Refusal: The call is denied.
    """
    caller, keys = caller_of(request), keys_of(request, entity)
    action = action or request.step.operation
    request.checked.append(check := Check(action, keys, caller.may(action, resource, caller.account, keys)))
    request.require(check.is_allowed, DENIED)
    return caller.account


def keys_of(request: Request, entity: Entity | None) -> Document:
    """Return the IAM condition keys that follow from a call's parameters and from the entity that it acts on."""
    return {
        **tag_keys("aws:ResourceTag", entity.tags if entity else {}),
        **tag_keys("aws:RequestTag", tags_of(request)),
        "aws:TagKeys": request["TagKeys"] or list(tags_of(request)),
        "iam:PermissionsBoundary": request["PermissionsBoundary"] or (entity and entity.boundary),
        "iam:PolicyARN": request["PolicyArn"] if request.step.name.startswith(("Attach", "Detach")) else None,
    }


def target(request: Request, name: str = "") -> Entity:
    """Authorize an IAM call, and return the entity that it acts on. `name` overrides the name in the call.

    Raises:
        Refusal: The call is denied, or the entity is missing. Only an authorized caller learns that it is missing.
    """
    account, kind = caller_of(request).account, kind_of(request.step.name)
    if arn := request["PolicySourceArn"] or request[f"{kind}Arn"]:
        entity = entity_at(request.state, arn, account)
    else:
        entity = find(request.state, account, kind, name := name or request[f"{kind}Name"])
        arn = entity.arn if entity else arn_of(account, kind, name)
    authorize(request, arn, entity)
    entity = request.require(entity, ABSENT)
    request.check(entity.account == account or RULES[request.step.operation].is_read, UNUSABLE)
    return entity


def user_or_self(request: Request) -> tuple[str, Entity | None]:
    """Authorize an IAM call with an optional `UserName`, and return the account and the user that it acts on.

    The default user is the caller. If that is the account itself, None is returned for the user.
    """
    caller = caller_of(request)
    if not (request["UserName"] or caller.arns):
        return authorize(request, iam_arn(caller.account)), None
    return caller.account, target(
        request, request.require(request["UserName"] or caller.keys.get("aws:username"), VALIDATION)
    )


def tenant_of(request: Request, name: str) -> Tenant:
    """Return the named tenant, even if suspended. End the rule with NoSuchEntity if it is missing or deleted."""
    tenant = request.state.tenants.get(name)
    return tenant if tenant and tenant.status != "Deleted" else request.fail(ABSENT)


def tags_of(request: Request) -> dict[str, str]:
    """Return the tags in a call's parameter `Tags`, as values by tag name."""
    return {tag["Key"]: tag["Value"] for tag in request["Tags"] or ()}


def arn_of(account: str, kind: str, name: str, path: str = "/") -> str:
    """Return the ARN that an IAM entity of this kind, name and path has, whether or not it exists."""
    return iam_arn(account, f"{'oidc-provider' if kind == PROVIDER else kind.lower()}{path}{name}")


def every(state: State, account: str, *kinds: str) -> list[Entity]:
    """Return an account's IAM entities of the given kinds, or all its entities if no kind is given."""
    return [each for each in state.entities.values() if each.account == account and (each.kind in kinds or not kinds)]


def find(state: State, account: str, kind: str, name: str) -> Entity | None:
    """Return the account's IAM entity with this kind and name, ignoring the name's case, or None."""
    return next((each for each in every(state, account, kind) if each.name.lower() == name.lower()), None)


def change(request: Request, entity: Entity, **changes: Any) -> Entity:
    """Store a copy of an IAM entity with the given fields changed in the request's state, and return the copy."""
    changed = request.state.entities[entity.id] = replace(entity, **changes)
    return changed


def in_order(request: Request, entities: Iterable[Entity]) -> list[Entity]:
    """Return the entities under the request's `PathPrefix`, sorted by name without regard to case."""
    below = (each for each in entities if each.path.startswith(request["PathPrefix"] or "/"))
    return sorted(below, key=lambda each: each.name.lower())


def holders(state: State, account: str, policy: Entity, usage: str | None = None) -> list[Entity]:
    """Return the account's users, groups and roles that use a managed policy.

    Args:
        usage: "PermissionsPolicy" for attachments only, "PermissionsBoundary" for boundaries only, or None for both.
    """
    return [
        each
        for each in every(state, account)
        if (policy.arn in each.attached and usage != "PermissionsBoundary")
        or (policy.arn == each.boundary and usage != "PermissionsPolicy")
    ]


def shown(request: Request, entity: Entity, *, is_whole: bool = False) -> dict[str, Any]:
    """Return the predicted description of an IAM entity in a response.

    Tags and the permissions boundary are included only if `is_whole` is true, since lists leave them out.
    """
    document = {f"{entity.kind}Name": entity.name, f"{entity.kind}Id": entity.id, **entity.fields}
    document |= {"Arn": entity.arn, "Path": entity.path, "CreateDate": entity.created}
    if entity.versions:
        account = caller_of(request).account
        document |= {
            "AttachmentCount": len(holders(request.state, account, entity, "PermissionsPolicy")),
            "PermissionsBoundaryUsageCount": len(holders(request.state, account, entity, "PermissionsBoundary")),
            "IsAttachable": True,
            "UpdateDate": list(entity.versions.values())[-1].created,
        }
    if is_whole:
        boundary = {"PermissionsBoundaryType": "Policy", "PermissionsBoundaryArn": entity.boundary}
        document |= {"Tags": Unordered(tag_set(entity.tags)), "PermissionsBoundary": entity.boundary and boundary}
    return document
