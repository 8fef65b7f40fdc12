"""The actions of IAM, one row each: the right that it needs, and its handler. Pure.

Routing, access control, `docs/reference/iam-actions.md` and the search for escalations all read these rows.
"""

from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from impl.access.iam.records import Entity, Group, ManagedPolicy, PolicyHolder, Provider, Role, User
from impl.api.iam import entities, keys, policies, providers, reports, simulation
from impl.api.iam.call import Call, requested_tags
from impl.api.iam.rights import (
    Right,
    new_boundary,
    on,
    on_account,
    on_new,
    on_source,
    on_user_or_self,
    policy_arn,
    removed_tags,
)
from impl.api.iam.wire import Result
from impl.s3_errors import AccessDenied


class Row(NamedTuple):
    """One action. The handler returns None if AWS's answer has no result."""

    right: Right
    handle: Callable[[Call], Result | None]


def perform(row: Row, call: Call) -> Result | None:
    """Authorise a call, and compute its result and its `changes`, both from the same state of the account."""
    row.right(call)
    result = row.handle(call)
    call.parameters.refuse_unread()
    if call.changes:
        check_not_narrowed(call)
    return result


def check_not_narrowed(call: Call) -> None:
    """Raises AccessDenied for a session or key with a policy of its own: what it created would not have that limit."""
    if call.identity.principal.narrowing:
        raise AccessDenied(f"{call.action} is not allowed to a session or key that is limited by its own policy")


def _of_holder(kind: type[PolicyHolder], name: str) -> dict[str, Row]:
    return {
        f"List{name}s": Row(on_account, partial(entities.list_all, kind)),
        f"Delete{name}": Row(on(kind), partial(entities.delete, kind)),
        f"Put{name}Policy": Row(on(kind), partial(policies.put_inline, kind)),
        f"Get{name}Policy": Row(on(kind), partial(policies.get_inline, kind)),
        f"Delete{name}Policy": Row(on(kind), partial(policies.delete_inline, kind)),
        f"List{name}Policies": Row(on(kind), partial(policies.list_inline, kind)),
        f"Attach{name}Policy": Row(on(kind, policy_arn), partial(policies.attach, kind)),
        f"Detach{name}Policy": Row(on(kind, policy_arn), partial(policies.detach, kind)),
        f"ListAttached{name}Policies": Row(on(kind), partial(policies.list_attached, kind)),
    }


def _of_boundary(kind: type[PolicyHolder], name: str) -> dict[str, Row]:
    return {
        f"Put{name}PermissionsBoundary": Row(on(kind, new_boundary), partial(policies.put_boundary, kind)),
        f"Delete{name}PermissionsBoundary": Row(on(kind), partial(policies.delete_boundary, kind)),
    }


def _of_tags(kind: type[Entity], name: str) -> dict[str, Row]:
    return {
        f"Tag{name}": Row(on(kind, requested_tags), partial(entities.tag, kind)),
        f"Untag{name}": Row(on(kind, removed_tags), partial(entities.untag, kind)),
        f"List{name}Tags": Row(on(kind), partial(entities.list_tags, kind)),
    }


ROWS: Final = {
    # -- users and their keys
    "CreateUser": Row(on_new(User, requested_tags, new_boundary), entities.create_user),
    "GetUser": Row(on_user_or_self, entities.get_user),
    "UpdateUser": Row(on(User), entities.update_user),
    **_of_holder(User, "User"),
    **_of_boundary(User, "User"),
    **_of_tags(User, "User"),
    "CreateAccessKey": Row(on_user_or_self, keys.create),
    "ListAccessKeys": Row(on_user_or_self, keys.list_all),
    "UpdateAccessKey": Row(on_user_or_self, keys.update),
    "DeleteAccessKey": Row(on_user_or_self, keys.delete),
    # -- groups
    "CreateGroup": Row(on_new(Group), entities.create_group),
    "GetGroup": Row(on(Group), entities.get_group),
    "UpdateGroup": Row(on(Group), entities.update_group),
    "AddUserToGroup": Row(on(Group), entities.add_to_group),
    "RemoveUserFromGroup": Row(on(Group), entities.remove_from_group),
    "ListGroupsForUser": Row(on(User), entities.list_groups_of_user),
    **_of_holder(Group, "Group"),
    # -- roles
    "CreateRole": Row(on_new(Role, requested_tags, new_boundary), entities.create_role),
    "GetRole": Row(on(Role), partial(entities.get, Role)),
    "UpdateRole": Row(on(Role), entities.update_role),
    "UpdateRoleDescription": Row(on(Role), entities.update_description),
    "UpdateAssumeRolePolicy": Row(on(Role), entities.update_trust),
    **_of_holder(Role, "Role"),
    **_of_boundary(Role, "Role"),
    **_of_tags(Role, "Role"),
    # -- managed policies
    "CreatePolicy": Row(on_new(ManagedPolicy, requested_tags), policies.create),
    "GetPolicy": Row(on(ManagedPolicy), partial(entities.get, ManagedPolicy)),
    "DeletePolicy": Row(on(ManagedPolicy), policies.delete),
    "ListPolicies": Row(on_account, policies.list_all),
    "ListEntitiesForPolicy": Row(on(ManagedPolicy), policies.list_holders),
    "CreatePolicyVersion": Row(on(ManagedPolicy), policies.create_version),
    "GetPolicyVersion": Row(on(ManagedPolicy), policies.get_version),
    "ListPolicyVersions": Row(on(ManagedPolicy), policies.list_versions),
    "SetDefaultPolicyVersion": Row(on(ManagedPolicy), policies.set_default_version),
    "DeletePolicyVersion": Row(on(ManagedPolicy), policies.delete_version),
    **_of_tags(ManagedPolicy, "Policy"),
    # -- OpenID Connect
    "CreateOpenIDConnectProvider": Row(on_new(Provider, requested_tags), providers.create),
    "GetOpenIDConnectProvider": Row(on(Provider), providers.get),
    "ListOpenIDConnectProviders": Row(on_account, providers.list_all),
    "DeleteOpenIDConnectProvider": Row(on(Provider), providers.delete),
    "AddClientIDToOpenIDConnectProvider": Row(on(Provider), providers.add_client),
    "RemoveClientIDFromOpenIDConnectProvider": Row(on(Provider), providers.remove_client),
    "UpdateOpenIDConnectProviderThumbprint": Row(on(Provider), providers.update_thumbprints),
    **_of_tags(Provider, "OpenIDConnectProvider"),
    # -- the simulator, and reports
    "SimulatePrincipalPolicy": Row(on_source, simulation.simulate),
    "SimulateCustomPolicy": Row(on_account, simulation.simulate),
    "GetContextKeysForPrincipalPolicy": Row(on_source, simulation.context_keys),
    "GetContextKeysForCustomPolicy": Row(on_account, simulation.context_keys),
    "GetAccountSummary": Row(on_account, reports.summary),
    "GetAccountAuthorizationDetails": Row(on_account, reports.details),
    "ListAccountAliases": Row(on_account, reports.aliases),
    # -- what AWS has and this server does not
    "GetLoginProfile": Row(on_user_or_self, reports.no_login_profile),
    "DeleteLoginProfile": Row(on_user_or_self, reports.no_login_profile),
    "ListInstanceProfilesForRole": Row(on(Role), partial(reports.nothing, "InstanceProfiles")),
    "ListMFADevices": Row(on_user_or_self, partial(reports.nothing, "MFADevices")),
    "ListServiceSpecificCredentials": Row(on_user_or_self, partial(reports.nothing, "ServiceSpecificCredentials")),
    "ListSigningCertificates": Row(on_user_or_self, partial(reports.nothing, "Certificates")),
    "ListSSHPublicKeys": Row(on_user_or_self, partial(reports.nothing, "SSHPublicKeys")),
    "ListVirtualMFADevices": Row(on_account, reports.no_virtual_devices),
}
