"""The actions of IAM, one row each: the right that it needs, and its handler. Pure.

Routing, access control, `docs/reference/iam-actions.md` and the search for escalations all read these rows.
"""

from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from impl.access.iam.records import Entity, Group, ManagedPolicy, PolicyHolder, Provider, Role, User
from impl.api.iam import entities, keys, policies, providers, reports, simulation
from impl.api.iam.call import IamCall, requested_tags
from impl.api.iam.rights import (
    RightCheck,
    new_boundary,
    on,
    on_account,
    on_new,
    on_source,
    on_user_or_self,
    policy_arn,
    removed_tags,
)
from impl.api.iam.wire import IamResult
from impl.base.s3_errors import AccessDenied


class IamAction(NamedTuple):
    """The definition of an IAM action: its permission check and its handler.

    The handler returns None if AWS's response to the action has no result.
    """

    right: RightCheck
    handle: Callable[[IamCall], IamResult | None]


def perform(row: IamAction, call: IamCall) -> IamResult | None:
    """Authorise a call and run its handler, both against the same snapshot of the account, and return the result.

    The handler's changes are left in `call.changes`, for the caller to commit.

    Raises:
        AccessDenied: The caller may not take the action.
        ValidationError: A parameter is missing or malformed, or the action does not use it.
    """
    row.right(call)
    result = row.handle(call)
    call.parameters.refuse_unread()
    if call.changes:
        check_not_narrowed(call)
    return result


def check_not_narrowed(call: IamCall) -> None:
    """Raise `AccessDenied` if the caller is restricted by a session policy or a key policy.

    Such a caller may not change IAM, because a key or user that it created would not inherit the restriction.
    """
    if call.identity.principal.narrowing:
        raise AccessDenied(f"{call.action} is not allowed to a session or key that is limited by its own policy")


def _of_holder(kind: type[PolicyHolder], name: str) -> dict[str, IamAction]:
    return {
        f"List{name}s": IamAction(on_account, partial(entities.list_all, kind)),
        f"Delete{name}": IamAction(on(kind), partial(entities.delete, kind)),
        f"Put{name}Policy": IamAction(on(kind), partial(policies.put_inline, kind)),
        f"Get{name}Policy": IamAction(on(kind), partial(policies.get_inline, kind)),
        f"Delete{name}Policy": IamAction(on(kind), partial(policies.delete_inline, kind)),
        f"List{name}Policies": IamAction(on(kind), partial(policies.list_inline, kind)),
        f"Attach{name}Policy": IamAction(on(kind, policy_arn), partial(policies.attach, kind)),
        f"Detach{name}Policy": IamAction(on(kind, policy_arn), partial(policies.detach, kind)),
        f"ListAttached{name}Policies": IamAction(on(kind), partial(policies.list_attached, kind)),
    }


def _of_boundary(kind: type[PolicyHolder], name: str) -> dict[str, IamAction]:
    return {
        f"Put{name}PermissionsBoundary": IamAction(on(kind, new_boundary), partial(policies.put_boundary, kind)),
        f"Delete{name}PermissionsBoundary": IamAction(on(kind), partial(policies.delete_boundary, kind)),
    }


def _of_tags(kind: type[Entity], name: str) -> dict[str, IamAction]:
    return {
        f"Tag{name}": IamAction(on(kind, requested_tags), partial(entities.tag, kind)),
        f"Untag{name}": IamAction(on(kind, removed_tags), partial(entities.untag, kind)),
        f"List{name}Tags": IamAction(on(kind), partial(entities.list_tags, kind)),
    }


ACTIONS: Final = {
    # -- users and their keys
    "CreateUser": IamAction(on_new(User, requested_tags, new_boundary), entities.create_user),
    "GetUser": IamAction(on_user_or_self, entities.get_user),
    "UpdateUser": IamAction(on(User), entities.update_user),
    **_of_holder(User, "User"),
    **_of_boundary(User, "User"),
    **_of_tags(User, "User"),
    "CreateAccessKey": IamAction(on_user_or_self, keys.create),
    "ListAccessKeys": IamAction(on_user_or_self, keys.list_all),
    "UpdateAccessKey": IamAction(on_user_or_self, keys.update),
    "DeleteAccessKey": IamAction(on_user_or_self, keys.delete),
    # -- groups
    "CreateGroup": IamAction(on_new(Group), entities.create_group),
    "GetGroup": IamAction(on(Group), entities.get_group),
    "UpdateGroup": IamAction(on(Group), entities.update_group),
    "AddUserToGroup": IamAction(on(Group), entities.add_to_group),
    "RemoveUserFromGroup": IamAction(on(Group), entities.remove_from_group),
    "ListGroupsForUser": IamAction(on(User), entities.list_groups_of_user),
    **_of_holder(Group, "Group"),
    # -- roles
    "CreateRole": IamAction(on_new(Role, requested_tags, new_boundary), entities.create_role),
    "GetRole": IamAction(on(Role), partial(entities.get, Role)),
    "UpdateRole": IamAction(on(Role), entities.update_role),
    "UpdateRoleDescription": IamAction(on(Role), entities.update_description),
    "UpdateAssumeRolePolicy": IamAction(on(Role), entities.update_trust),
    **_of_holder(Role, "Role"),
    **_of_boundary(Role, "Role"),
    **_of_tags(Role, "Role"),
    # -- managed policies
    "CreatePolicy": IamAction(on_new(ManagedPolicy, requested_tags), policies.create),
    "GetPolicy": IamAction(on(ManagedPolicy), partial(entities.get, ManagedPolicy)),
    "DeletePolicy": IamAction(on(ManagedPolicy), policies.delete),
    "ListPolicies": IamAction(on_account, policies.list_all),
    "ListEntitiesForPolicy": IamAction(on(ManagedPolicy), policies.list_holders),
    "CreatePolicyVersion": IamAction(on(ManagedPolicy), policies.create_version),
    "GetPolicyVersion": IamAction(on(ManagedPolicy), policies.get_version),
    "ListPolicyVersions": IamAction(on(ManagedPolicy), policies.list_versions),
    "SetDefaultPolicyVersion": IamAction(on(ManagedPolicy), policies.set_default_version),
    "DeletePolicyVersion": IamAction(on(ManagedPolicy), policies.delete_version),
    **_of_tags(ManagedPolicy, "Policy"),
    # -- OpenID Connect
    "CreateOpenIDConnectProvider": IamAction(on_new(Provider, requested_tags), providers.create),
    "GetOpenIDConnectProvider": IamAction(on(Provider), providers.get),
    "ListOpenIDConnectProviders": IamAction(on_account, providers.list_all),
    "DeleteOpenIDConnectProvider": IamAction(on(Provider), providers.delete),
    "AddClientIDToOpenIDConnectProvider": IamAction(on(Provider), providers.add_client),
    "RemoveClientIDFromOpenIDConnectProvider": IamAction(on(Provider), providers.remove_client),
    "UpdateOpenIDConnectProviderThumbprint": IamAction(on(Provider), providers.update_thumbprints),
    **_of_tags(Provider, "OpenIDConnectProvider"),
    # -- the simulator, and reports
    "SimulatePrincipalPolicy": IamAction(on_source, simulation.simulate),
    "SimulateCustomPolicy": IamAction(on_account, simulation.simulate),
    "GetContextKeysForPrincipalPolicy": IamAction(on_source, simulation.context_keys),
    "GetContextKeysForCustomPolicy": IamAction(on_account, simulation.context_keys),
    "GetAccountSummary": IamAction(on_account, reports.summary),
    "GetAccountAuthorizationDetails": IamAction(on_account, reports.details),
    "ListAccountAliases": IamAction(on_account, reports.aliases),
    # -- what AWS has and this server does not
    "GetLoginProfile": IamAction(on_user_or_self, reports.no_login_profile),
    "DeleteLoginProfile": IamAction(on_user_or_self, reports.no_login_profile),
    "ListInstanceProfilesForRole": IamAction(on(Role), reports.no_instance_profiles),
    "ListMFADevices": IamAction(on_user_or_self, partial(reports.nothing, "MFADevices")),
    "ListServiceSpecificCredentials": IamAction(
        on_user_or_self, partial(reports.nothing, "ServiceSpecificCredentials")
    ),
    "ListSigningCertificates": IamAction(on_user_or_self, partial(reports.nothing, "Certificates")),
    "ListSSHPublicKeys": IamAction(on_user_or_self, partial(reports.nothing, "SSHPublicKeys")),
    "ListVirtualMFADevices": IamAction(on_account, reports.no_virtual_devices),
}
