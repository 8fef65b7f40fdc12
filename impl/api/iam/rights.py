"""The resource and the condition keys of each kind of IAM action ("Actions, resources, and condition keys for IAM").

A key is set only from a parameter that the action acts on. Otherwise a caller could satisfy a condition on, say, the
permissions boundary by adding that parameter to any call.
"""

from collections.abc import Callable

from impl.access.iam.records import Entity, Provider, Role, User
from impl.access.names import iam_arn
from impl.access.policy_conditions import Context
from impl.api.iam.call import NAMED_BY_ARN, IamCall, keys_of_entity, requested_tags

RightCheck = Callable[[IamCall], None]
"""The permission check of an IAM action: a function that raises `AccessDenied` unless the call is allowed."""
KeysOf = Callable[[IamCall], Context]


def on_account(call: IamCall) -> None:
    """Raise `AccessDenied` unless the caller may take an action that has no particular resource ("*")."""
    call.require("*")


def on(kind: type[Entity], keys: KeysOf = lambda call: {}) -> RightCheck:
    """Return the permission check for an action on the existing entity that a call names.

    A caller without permission does not learn whether the entity exists. `keys` supplies further condition keys.
    """

    def right(call: IamCall) -> None:
        if kind in NAMED_BY_ARN:
            arn = call.parameters.text(NAMED_BY_ARN[kind])
            call.require(arn, {**keys_of_entity(call.account.at(kind, arn)), **keys(call)})
        else:
            _require_named(call, kind, call.name(kind), keys(call))

    return right


def on_new(kind: type[Entity], *keys: KeysOf) -> RightCheck:
    """Return the permission check for an action that creates an entity. Each of `keys` supplies condition keys.

    A call that sets tags also needs permission to tag the entity, because policies may depend on tags.
    """

    def right(call: IamCall) -> None:
        arn = call.arn(kind, call.name(kind), "/" if kind is Provider else call.parameters.text("Path", "/"))
        known = {name: value for each in keys for name, value in each(call).items()}
        call.require(arn, known)
        if requested_tags in keys and call.tags():
            call.require(arn, known, call.action.replace("Create", "Tag"))

    return right


def on_user_or_self(call: IamCall) -> None:
    """Raise `AccessDenied` unless the action is allowed on the user in `UserName`, or by default on the caller."""
    if name := call.user_name():
        _require_named(call, User, name, {})
    else:
        call.require(iam_arn(call.account.name, "root"))


def on_source(call: IamCall) -> None:
    """Raise `AccessDenied` unless a simulator action is allowed on the user, group or role in `PolicySourceArn`."""
    arn = call.parameters.text("PolicySourceArn")
    call.require(arn, keys_of_entity(call.account.at(User, arn) or call.account.at(Role, arn)))


def policy_arn(call: IamCall) -> Context:
    """Return the condition key `iam:PolicyARN` for the policy that a call attaches or detaches."""
    return {"iam:policyarn": call.parameters.text("PolicyArn")}


def new_boundary(call: IamCall) -> Context:
    """Return the condition key `iam:PermissionsBoundary` for the boundary that a call sets, if any."""
    return {"iam:permissionsboundary": call.parameters.text("PermissionsBoundary", "") or ()}


def removed_tags(call: IamCall) -> Context:
    """Return the condition key `aws:TagKeys` for the tags that a call removes."""
    return {"aws:tagkeys": call.parameters.texts("TagKeys")}


def _require_named(call: IamCall, kind: type[Entity], name: str, more: Context) -> None:
    entity = call.account.find(kind, name)
    arn = call.arn(kind, name) if entity is None else call.account.arn(entity)
    call.require(arn, {**keys_of_entity(entity), **more})
