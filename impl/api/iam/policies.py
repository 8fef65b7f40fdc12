"""Inline policies, managed policies with their versions and attachments, and permissions boundaries."""

from functools import partial
from typing import Final

from msgspec.structs import replace

from impl.access.iam.account import BUILT_IN
from impl.access.iam.errors import DeleteConflict, NoSuchEntity
from impl.access.iam.records import Group, ManagedPolicy, PolicyHolder, PolicyVersion, Role, User
from impl.api.iam import entities, shapes
from impl.api.iam.call import IamCall, check_quota, check_size
from impl.api.iam.wire import IamResult

ATTACHED_MAX: Final = 10
VERSIONS_MAX: Final = 5
MANAGED_CHARS_MAX: Final = 6144


def put_inline(kind: type[PolicyHolder], call: IamCall) -> None:
    """Create or replace an inline policy of a user, group or role (PutUserPolicy and similar actions)."""
    holder = call.entity(kind)
    inline = holder.inline | {call.parameters.text("PolicyName"): call.document("PolicyDocument")}
    check_size(f"{kind.kind.title()}PolicySize", inline.values(), kind.inline_chars_max)
    call.put(replace(holder, inline=inline))


def get_inline(kind: type[PolicyHolder], call: IamCall) -> IamResult:
    """Return an inline policy of a user, group or role (GetUserPolicy and similar actions)."""
    holder, name = _inline(kind, call)
    return {f"{kind.kind.title()}Name": holder.name, "PolicyName": name, "PolicyDocument": holder.inline[name]}


def delete_inline(kind: type[PolicyHolder], call: IamCall) -> None:
    """Delete an inline policy of a user, group or role (DeleteUserPolicy and similar actions)."""
    holder, gone = _inline(kind, call)
    call.put(replace(holder, inline={name: text for name, text in holder.inline.items() if name != gone}))


def list_inline(kind: type[PolicyHolder], call: IamCall) -> IamResult:
    """Return a page of the names of an entity's inline policies (ListUserPolicies and similar actions)."""
    return call.page("PolicyNames", ((name, name) for name in call.entity(kind).inline), str)


def attach(kind: type[PolicyHolder], call: IamCall) -> None:
    """Attach a managed policy to a user, group or role (AttachUserPolicy and similar actions)."""
    holder = call.entity(kind)
    attached = tuple(dict.fromkeys((*holder.attached, call.account.arn(call.entity(ManagedPolicy)))))
    check_quota(f"PoliciesPer{kind.kind.title()}", attached, ATTACHED_MAX)
    call.put(replace(holder, attached=attached))


def detach(kind: type[PolicyHolder], call: IamCall) -> None:
    """Detach a managed policy from a user, group or role (DetachUserPolicy and similar actions).

    Raises:
        NoSuchEntity: The entity does not exist, or the policy is not attached to it.
    """
    holder, gone = call.entity(kind), call.parameters.text("PolicyArn")
    if gone not in holder.attached:
        raise NoSuchEntity(f"Policy {gone} was not found.")
    call.put(replace(holder, attached=tuple(arn for arn in holder.attached if arn != gone)))


def list_attached(kind: type[PolicyHolder], call: IamCall) -> IamResult:
    """Return a page of the managed policies attached to an entity (ListAttachedUserPolicies and similar actions)."""
    found = call.below_prefix(call.at(ManagedPolicy, arn) for arn in call.entity(kind).attached)
    return call.page("AttachedPolicies", found, lambda policy: shapes.attached(call.account.arn(policy)))


def put_boundary(kind: type[PolicyHolder], call: IamCall) -> None:
    """Set the permissions boundary of a user or role (PutUserPermissionsBoundary, PutRolePermissionsBoundary)."""
    policy = call.at(ManagedPolicy, call.parameters.text("PermissionsBoundary"))
    call.put(replace(call.entity(kind), boundary=call.account.arn(policy)))


def delete_boundary(kind: type[PolicyHolder], call: IamCall) -> None:
    """Remove the boundary of a user or role (DeleteUserPermissionsBoundary, DeleteRolePermissionsBoundary)."""
    call.put(replace(call.entity(kind), boundary=""))


def create(call: IamCall) -> IamResult:
    """Create a managed policy with the version "v1", and return its description (CreatePolicy)."""
    policy = replace(entities.new(call, ManagedPolicy), versions={"v1": _new_version(call)}, tags=call.tags())
    return entities.created(call, replace(policy, description=call.parameters.text("Description", "")))


def delete(call: IamCall) -> None:
    """Delete a managed policy (DeletePolicy).

    Raises:
        DeleteConflict: The policy is attached, is a permissions boundary, or has several versions.
    """
    policy = call.entity(ManagedPolicy)
    if _is_used(call, policy, ""):
        raise DeleteConflict("Cannot delete a policy attached to entities.")
    if len(policy.versions) > 1:
        raise DeleteConflict("This policy has more than one version. Delete the others first.")
    call.delete(policy)


def list_all(call: IamCall) -> IamResult:
    """Return a page of the built-in and the account's managed policies that match the filters (ListPolicies)."""
    scope, usage = call.parameters.text("Scope", "All"), call.parameters.text("PolicyUsageFilter", "")
    found = [*BUILT_IN.values(), *call.account.every(ManagedPolicy)]
    found = [policy for policy in found if scope in ("All", "AWS" if policy.is_built_in else "Local")]
    if call.parameters.flag("OnlyAttached") or usage:
        found = [policy for policy in found if _is_used(call, policy, usage)]
    return call.page("Policies", call.below_prefix(found), partial(shapes.listed, call))


def list_holders(call: IamCall) -> IamResult:
    """Return a page of the users, groups and roles that use a managed policy (ListEntitiesForPolicy)."""
    arn = call.account.arn(call.entity(ManagedPolicy))
    only, usage = call.parameters.text("EntityFilter", ""), call.parameters.text("PolicyUsageFilter", "")
    page, paging = call.paged(
        call.below_prefix(
            holder
            for holder in call.account.every(PolicyHolder)
            if only in ("", holder.kind.title()) and _fits(usage, arn in holder.attached, arn == holder.boundary)
        )
    )
    lists = {"PolicyGroups": Group, "PolicyUsers": User, "PolicyRoles": Role}
    found = {name: [shapes.named(one) for one in page if type(one) is kind] for name, kind in lists.items()}
    return {**found, **paging}


def create_version(call: IamCall) -> IamResult:
    """Add a version to a managed policy, optionally as its default, and describe it (CreatePolicyVersion)."""
    policy = call.entity(ManagedPolicy)
    version_id = f"v{policy.versions_made + 1}"
    policy = replace(
        policy,
        versions=policy.versions | {version_id: _new_version(call)},
        versions_made=policy.versions_made + 1,
        default=version_id if call.parameters.flag("SetAsDefault") else policy.default,
    )
    check_quota("VersionsPerPolicy", policy.versions, VERSIONS_MAX)
    call.put(policy)
    return {"PolicyVersion": shapes.version(policy, version_id)}


def get_version(call: IamCall) -> IamResult:
    """Return a version of a managed policy, including its document (GetPolicyVersion)."""
    return {"PolicyVersion": shapes.version(*_version(call), with_document=True)}


def list_versions(call: IamCall) -> IamResult:
    """Return a page of a managed policy's versions, newest first and without documents (ListPolicyVersions)."""
    policy = call.entity(ManagedPolicy)
    items = ((str(position), version_id) for position, version_id in enumerate(reversed(policy.versions)))
    return call.page("Versions", items, partial(shapes.version, policy))


def set_default_version(call: IamCall) -> None:
    """Choose the version of a managed policy that is in effect (SetDefaultPolicyVersion)."""
    policy, version_id = _version(call)
    call.put(replace(policy, default=version_id))


def delete_version(call: IamCall) -> None:
    """Delete a version of a managed policy (DeletePolicyVersion). Raise `DeleteConflict` if it is the default."""
    policy, gone = _version(call)
    if gone == policy.default:
        raise DeleteConflict("Cannot delete the default version of a policy.")
    call.put(replace(policy, versions={name: one for name, one in policy.versions.items() if name != gone}))


def _inline(kind: type[PolicyHolder], call: IamCall) -> tuple[PolicyHolder, str]:
    holder, name = call.entity(kind), call.parameters.text("PolicyName")
    if name not in holder.inline:
        raise NoSuchEntity(f"The {kind.kind} policy with name {name} cannot be found.")
    return holder, name


def _version(call: IamCall) -> tuple[ManagedPolicy, str]:
    policy, version_id = call.entity(ManagedPolicy), call.parameters.text("VersionId")
    if version_id not in policy.versions:
        raise NoSuchEntity(f"Policy {policy.name} has no version {version_id}.")
    return policy, version_id


def _new_version(call: IamCall) -> PolicyVersion:
    document = call.document("PolicyDocument")
    check_size("PolicySize", [document], MANAGED_CHARS_MAX)
    return PolicyVersion(document, call.now_s)


def _is_used(call: IamCall, policy: ManagedPolicy, usage: str) -> bool:
    arn = call.account.arn(policy)
    return _fits(usage, arn in call.attachments, arn in call.boundaries)


def _fits(usage: str, is_attached: bool, is_boundary: bool) -> bool:
    return (is_attached and usage != "PermissionsBoundary") or (is_boundary and usage != "PermissionsPolicy")
