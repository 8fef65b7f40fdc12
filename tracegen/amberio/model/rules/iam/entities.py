"""The model's rules for IAM users, groups, roles, their policies, and OpenID Connect providers."""

import json
from collections.abc import Iterable
from typing import Any, Final

from tracegen.amberio.model.access import tag_set
from tracegen.amberio.model.identities import BUILT_IN, EPOCH, HOLDERS, ISSUERS, PROVIDER, Entity, PolicyVersion
from tracegen.amberio.model.patterns import Unordered
from tracegen.amberio.model.principals import (
    account_id,
    bind,
    entity_at,
    iam_arn,
)
from tracegen.amberio.model.request import Request, rule
from tracegen.amberio.model.rules.iam import calls
from tracegen.amberio.model.rules.iam.calls import ABSENT, authorize, change, every, for_each, shown, target
from tracegen.amberio.model.state import State
from tracegen.amberio.model.steps import Document

TAGGED: Final = ("User", "Role", "Policy", PROVIDER)
_FIELDS: Final = ("Description", "MaxSessionDuration", "ClientIDList", "ThumbprintList")


@rule(*for_each((*TAGGED, "Group"), "Create{}"))
def create(request: Request) -> Document:
    account, kind, path = calls.caller_of(request).account, calls.kind_of(request.step.name), request["Path"] or "/"
    name, tags = request[f"{kind}Name"] or request["Url"].removeprefix("https://"), calls.tags_of(request)
    authorize(request, arn := calls.arn_of(account, kind, name, path))
    if tags:
        authorize(request, arn, action=f"iam:Tag{kind}")
    request.check(not calls.find(request.state, account, kind, name), calls.EXISTS)
    request.state.accounts.setdefault(account, request.chosen("AccountKey"))
    entity = Entity(kind, account, name, request.chosen("Id"), request.now(), arn, path, tags=tags)
    entity = _with_boundary(request, _with_fields(request, entity))
    if kind == PROVIDER:
        request.check(request["Url"] in ISSUERS, calls.UNUSABLE)
        return {f"{PROVIDER}Arn": arn, "Tags": Unordered(tag_set(tags))}
    if kind == "Role":
        entity = _with_trust(request, entity, request[calls.TRUST])
    if kind == "Policy":
        entity = _with_version(request, entity, 1)
    return {kind: shown(request, entity, is_whole=True)}


@rule(*for_each((*TAGGED, "Group"), "Delete{}"))
def delete(request: Request) -> None:
    entity, state = target(request), request.state
    has_keys = any(key.user == entity.id and key.status != "Deleted" for key in state.access_keys.values())
    is_used = _members(state, entity) or calls.holders(state, calls.caller_of(request).account, entity)
    has_more = entity.inline or entity.attached or entity.groups or len(entity.versions) > 1
    request.check(not (has_keys or is_used or has_more), calls.IN_USE)
    state.entities.pop(entity.id, None)


@rule("iam:GetGroup", "iam:GetRole", "iam:GetPolicy")
def get(request: Request) -> Document:
    entity = target(request)
    return {
        entity.kind: shown(request, entity, is_whole=True),
        "Users": _list(request, _members(request.state, entity)),
    }


@rule("iam:GetUser")
def get_user(request: Request) -> Document:
    account, user = calls.user_or_self(request)
    itself = {"UserId": account_id(account), "Arn": iam_arn(account), "CreateDate": EPOCH}
    return {"User": shown(request, user, is_whole=True) if user else itself}


@rule(*for_each(HOLDERS, "List{}s"))
def list_all(request: Request) -> Document:
    kind = calls.kind_of(request.step.name)
    return {f"{kind}s": _list(request, every(request.state, authorize(request), kind))}


@rule("iam:UpdateUser", "iam:UpdateGroup")
def rename(request: Request) -> None:
    entity = target(request)
    name, path = request[f"New{entity.kind}Name"] or entity.name, request["NewPath"] or entity.path
    authorize(request, arn := calls.arn_of(entity.account, entity.kind, name, path), entity)
    request.check(calls.find(request.state, entity.account, entity.kind, name) in (None, entity), calls.EXISTS)
    change(request, entity, name=name, path=path, arn=arn)


@rule("iam:UpdateRole", "iam:UpdateRoleDescription", f"iam:Update{PROVIDER}Thumbprint")
def update(request: Request) -> Document:
    entity = _with_fields(request, target(request))
    return {"Role": shown(request, entity, is_whole=True)} if request.step.name == "UpdateRoleDescription" else {}


@rule("iam:UpdateAssumeRolePolicy")
def update_trust(request: Request) -> None:
    _with_trust(request, target(request), request["PolicyDocument"])


@rule("iam:AddUserToGroup", "iam:RemoveUserFromGroup")
def change_members(request: Request) -> None:
    group = target(request)
    user = request.require(calls.find(request.state, group.account, "User", request["UserName"]), ABSENT)
    change(request, user, groups=user.groups | {group.id} if "Add" in request.step.name else user.groups - {group.id})


@rule("iam:ListGroupsForUser")
def list_groups(request: Request) -> Document:
    return {"Groups": _list(request, (request.state.entities[each] for each in target(request).groups))}


@rule(*for_each(TAGGED, "Tag{}", "Untag{}"))
def tag(request: Request) -> None:
    entity, added = target(request), calls.tags_of(request)
    gone = {name.lower() for name in request["TagKeys"] or added}
    change(request, entity, tags={name: each for name, each in entity.tags.items() if name.lower() not in gone} | added)


@rule(*for_each(TAGGED, "List{}Tags"))
def list_tags(request: Request) -> Document:
    return {"Tags": tag_set(dict(sorted(target(request).tags.items())))}


# -- the policies of users, groups and roles


@rule(*for_each(HOLDERS, "Put{}Policy"))
def put_inline(request: Request) -> None:
    holder = target(request)
    holder = change(request, holder, inline={**holder.inline, request["PolicyName"]: request["PolicyDocument"]})
    _check_size(request, f"{holder.kind}PolicySize", *holder.inline.values())


@rule(*for_each(HOLDERS, "Get{}Policy"))
def get_inline(request: Request) -> Document:
    holder = target(request)
    document = request.require(holder.inline.get(request["PolicyName"]), ABSENT)
    return {f"{holder.kind}Name": holder.name, "PolicyName": request["PolicyName"], "PolicyDocument": document}


@rule(*for_each(HOLDERS, "Delete{}Policy"))
def delete_inline(request: Request) -> None:
    holder = target(request)
    change(request, holder, inline=_without(request, holder.inline, request["PolicyName"]))


@rule(*for_each(HOLDERS, "List{}Policies"))
def list_inline(request: Request) -> Document:
    return {"PolicyNames": sorted(target(request).inline)}


@rule(*for_each(HOLDERS, "Attach{}Policy"))
def attach(request: Request) -> None:
    holder = target(request)
    request.check(entity_at(request.state, request["PolicyArn"], holder.account), ABSENT)
    holder = change(request, holder, attached=holder.attached | {request["PolicyArn"]})
    request.check(len(holder.attached) <= calls.QUOTAS[f"AttachedPoliciesPer{holder.kind}"], calls.OVER_QUOTA)


@rule(*for_each(HOLDERS, "Detach{}Policy"))
def detach(request: Request) -> None:
    holder = target(request)
    request.check(request["PolicyArn"] in holder.attached, ABSENT)
    change(request, holder, attached=holder.attached - {request["PolicyArn"]})


@rule(*for_each(HOLDERS, "ListAttached{}Policies"))
def list_attached(request: Request) -> Document:
    return {"AttachedPolicies": _attached(request, target(request))}


@rule(*for_each(("User", "Role"), "Put{}PermissionsBoundary", "Delete{}PermissionsBoundary"))
def set_boundary(request: Request) -> None:
    _with_boundary(request, target(request))


# -- managed policies


@rule("iam:ListPolicies")
def list_policies(request: Request) -> Document:
    account, usage = authorize(request), request["PolicyUsageFilter"]
    scopes = {"AWS": list(BUILT_IN.values()), "Local": every(request.state, account, "Policy")}
    found = scopes.get(request["Scope"], scopes["AWS"] + scopes["Local"])
    if usage or request["OnlyAttached"]:
        found = [each for each in found if calls.holders(request.state, account, each, usage)]
    return {"Policies": _list(request, found)}


@rule("iam:ListEntitiesForPolicy")
def list_holders(request: Request) -> Document:
    policy, account = target(request), calls.caller_of(request).account
    found = calls.in_order(request, calls.holders(request.state, account, policy, request["PolicyUsageFilter"]))
    return {
        f"Policy{kind}s": [{f"{kind}Name": each.name, f"{kind}Id": each.id} for each in found if each.kind == kind]
        for kind in HOLDERS
        if request["EntityFilter"] in (None, kind)
    }


@rule("iam:CreatePolicyVersion")
def create_version(request: Request) -> Document:
    policy = target(request)
    policy = _with_version(request, policy, policy.versions_made + 1)
    return {"PolicyVersion": _versions(policy)[f"v{policy.versions_made}"] | {"Document": None}}


@rule("iam:GetPolicyVersion")
def get_version(request: Request) -> Document:
    return {"PolicyVersion": request.require(_versions(target(request)).get(request["VersionId"]), ABSENT)}


@rule("iam:ListPolicyVersions")
def list_versions(request: Request) -> Document:
    return {"Versions": [each | {"Document": None} for each in reversed(_versions(target(request)).values())]}


@rule("iam:SetDefaultPolicyVersion")
def set_default_version(request: Request) -> None:
    policy = _with_fields(request, target(request), DefaultVersionId=request["VersionId"])
    request.check(request["VersionId"] in policy.versions, ABSENT)


@rule("iam:DeletePolicyVersion")
def delete_version(request: Request) -> None:
    policy = target(request)
    request.check(request["VersionId"] != policy.fields["DefaultVersionId"], calls.IN_USE)
    change(request, policy, versions=_without(request, policy.versions, request["VersionId"]))


# -- providers


@rule(f"iam:Get{PROVIDER}")
def get_provider(request: Request) -> Document:
    provider = target(request)
    lists = {name: Unordered(each) for name, each in {**provider.fields, "Tags": tag_set(provider.tags)}.items()}
    return {"Url": provider.name, "CreateDate": provider.created, **lists}


@rule(f"iam:List{PROVIDER}s")
def list_providers(request: Request) -> Document:
    providers = every(request.state, authorize(request), PROVIDER)
    return {f"{PROVIDER}List": Unordered([{"Arn": each.arn} for each in providers])}


@rule(f"iam:AddClientIDTo{PROVIDER}", f"iam:RemoveClientIDFrom{PROVIDER}")
def change_clients(request: Request) -> None:
    provider = target(request)
    had, named = provider.fields.get("ClientIDList", ()), request["ClientID"]
    if "Add" in request.step.name and named not in had:
        _with_fields(request, provider, ClientIDList=[*had, named])
    elif "Remove" in request.step.name and named in had:
        _with_fields(request, provider, ClientIDList=[each for each in had if each != named])


# -- all at once


@rule("iam:GetAccountAuthorizationDetails")
def get_details(request: Request) -> Document:
    account, state = authorize(request), request.state
    found = {kind: every(state, account, kind) for kind in HOLDERS} | {
        "LocalManagedPolicy": every(state, account, "Policy"),
        "AWSManagedPolicy": [each for each in BUILT_IN.values() if calls.holders(state, account, each)],
    }
    lists: dict[str, list[Document]] = {}
    for entity in calls.in_order(request, (each for name in request["Filter"] or found for each in found[name])):
        inline = [{"PolicyName": name, "PolicyDocument": each} for name, each in entity.inline.items()]
        detail = shown(request, entity, is_whole=True) | {
            f"{entity.kind}PolicyList": Unordered(inline),
            "AttachedManagedPolicies": Unordered(_attached(request, entity)),
            "GroupList": Unordered([state.entities[each].name for each in entity.groups]),
            "PolicyVersionList": Unordered(list(_versions(entity).values())),
            **dict.fromkeys(["Tags"] if entity.versions else _FIELDS),
        }
        lists.setdefault("Policies" if entity.versions else f"{entity.kind}DetailList", []).append(detail)
    return lists


def _with_fields(request: Request, entity: Entity, **more: object) -> Entity:
    request.check(3600 <= (request["MaxSessionDuration"] or 3600) <= 12 * 3600, calls.VALIDATION)
    defaults = {"MaxSessionDuration": 3600} if entity.kind == "Role" else {}
    return change(request, entity, fields={**defaults, **entity.fields, **request.given(*_FIELDS), **more})


def _with_boundary(request: Request, entity: Entity) -> Entity:
    arn = request["PermissionsBoundary"]
    request.check(not arn or entity_at(request.state, arn, entity.account), ABSENT)
    return change(request, entity, boundary=arn)


def _with_trust(request: Request, role: Entity, policy: Document) -> Entity:
    return change(
        request, role, fields={**role.fields, calls.TRUST: policy}, bindings=bind(request, policy, calls.MALFORMED)
    )


def _with_version(request: Request, policy: Entity, number: int) -> Entity:
    versions = {**policy.versions, f"v{number}": PolicyVersion(request["PolicyDocument"], request.now())}
    request.check(len(versions) <= calls.QUOTAS["VersionsPerPolicy"], calls.OVER_QUOTA)
    _check_size(request, "PolicySize", request["PolicyDocument"])
    default = {"DefaultVersionId": f"v{number}"} if number == 1 or request["SetAsDefault"] else {}
    return change(request, policy, versions=versions, versions_made=number, fields={**policy.fields, **default})


def _check_size(request: Request, quota: str, *documents: Document) -> None:
    request.check(len("".join(map(json.dumps, documents)).replace(" ", "")) <= calls.QUOTAS[quota], calls.OVER_QUOTA)


def _without(request: Request, named: Document, gone: str) -> Document:
    request.check(gone in named, ABSENT)
    return {name: each for name, each in named.items() if name != gone}


def _members(state: State, group: Entity) -> list[Entity]:
    return [each for each in state.entities.values() if group.id in each.groups]


def _list(request: Request, entities: Iterable[Entity]) -> list[Document]:
    return [shown(request, each) for each in calls.in_order(request, entities)]


def _attached(request: Request, holder: Entity) -> list[Document]:
    policies = filter(None, (entity_at(request.state, arn) for arn in holder.attached))
    return [{"PolicyName": each.name, "PolicyArn": each.arn} for each in calls.in_order(request, policies)]


def _versions(policy: Entity) -> dict[str, dict[str, Any]]:
    default = policy.fields.get("DefaultVersionId")
    return {
        name: {"VersionId": name, "IsDefaultVersion": name == default, "CreateDate": created, "Document": document}
        for name, (document, created) in policy.versions.items()
    }
