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
"""Raises AccessDenied unless a call is allowed."""
KeysOf = Callable[[IamCall], Context]


def on_account(call: IamCall) -> None:
    """For actions that are about no particular resource."""
    call.require("*")


def on(kind: type[Entity], keys: KeysOf = lambda call: {}) -> RightCheck:
    """For actions on an existing entity. A caller without the right does not learn whether it exists."""

    def right(call: IamCall) -> None:
        if kind in NAMED_BY_ARN:
            arn = call.parameters.text(NAMED_BY_ARN[kind])
            call.require(arn, {**keys_of_entity(call.account.at(kind, arn)), **keys(call)})
        else:
            _require_named(call, kind, call.name(kind), keys(call))

    return right


def on_new(kind: type[Entity], *keys: KeysOf) -> RightCheck:
    """For actions that create an entity. Since policies may depend on tags, setting any also takes the right to tag."""

    def right(call: IamCall) -> None:
        arn = call.arn(kind, call.name(kind), "/" if kind is Provider else call.parameters.text("Path", "/"))
        known = {name: value for each in keys for name, value in each(call).items()}
        call.require(arn, known)
        if requested_tags in keys and call.tags():
            call.require(arn, known, call.action.replace("Create", "Tag"))

    return right


def on_user_or_self(call: IamCall) -> None:
    """For actions in which the user's name is optional."""
    if name := call.user_name():
        _require_named(call, User, name, {})
    else:
        call.require(iam_arn(call.account.name, "root"))


def on_source(call: IamCall) -> None:
    """For simulations of a user, group or role."""
    arn = call.parameters.text("PolicySourceArn")
    call.require(arn, keys_of_entity(call.account.at(User, arn) or call.account.at(Role, arn)))


def policy_arn(call: IamCall) -> Context:
    """The policy that is attached or detached."""
    return {"iam:policyarn": call.parameters.text("PolicyArn")}


def new_boundary(call: IamCall) -> Context:
    """The permissions boundary that is set."""
    return {"iam:permissionsboundary": call.parameters.text("PermissionsBoundary", "") or ()}


def removed_tags(call: IamCall) -> Context:
    """The tags that are removed."""
    return {"aws:tagkeys": call.parameters.texts("TagKeys")}


def _require_named(call: IamCall, kind: type[Entity], name: str, more: Context) -> None:
    entity = call.account.find(kind, name)
    arn = call.arn(kind, name) if entity is None else call.account.arn(entity)
    call.require(arn, {**keys_of_entity(entity), **more})
