"""Users, groups and roles: creating, reading, renaming and deleting them, their tags, and the members of groups."""

from functools import partial
from typing import Final

from msgspec.structs import replace

from impl.access.iam.account import Account
from impl.access.iam.bindings import FindAccount, bind
from impl.access.iam.errors import DeleteConflict, EntityAlreadyExists, MalformedPolicyDocument
from impl.access.iam.records import Entity, Group, ManagedPolicy, PolicyHolder, Role, User
from impl.access.names import account_id, iam_arn
from impl.access.policy import parse_trust
from impl.api.iam import shapes
from impl.api.iam.call import TAGS_MAX, E, IamCall, check_quota, check_size, items_of, keys_of_entity
from impl.api.iam.keys import keys_of
from impl.api.iam.wire import IamResult, date
from impl.base.s3_errors import MalformedPolicy

GROUPS_PER_USER_MAX: Final = 10
TRUST_CHARS_MAX: Final = 4096
SETTING_TRUST: Final = ("CreateRole", "UpdateAssumeRolePolicy")
SESSION_S_RANGE: Final = (3600, 12 * 3600)
"""The lowest and highest value of a role's `MaxSessionDuration`, in seconds."""


def new(call: IamCall, kind: type[E]) -> E:
    """Return a blank entity with the requested name and a new unique id, without storing it.

    Raises:
        EntityAlreadyExists: The name is in use.
    """
    name = call.name(kind)
    _check_free(call, kind, name)
    return kind(name=name, created_s=call.now_s, unique_id=kind.id_prefix + call.random.token()[-17:].upper())


def created(call: IamCall, entity: Entity) -> IamResult:
    """Stage a new entity with the requested `Path`, and return the result of the action that creates it."""
    entity = replace(entity, path=call.parameters.text("Path", "/"))
    call.put(entity)
    return {entity.kind.title(): shapes.whole(call, entity)}


def create_user(call: IamCall) -> IamResult:
    """Create a user with the requested tags and permissions boundary, and return its description (CreateUser)."""
    return created(call, replace(new(call, User), tags=call.tags(), boundary=_boundary(call)))


def create_group(call: IamCall) -> IamResult:
    """Create an empty group, and return its description (CreateGroup)."""
    return created(call, new(call, Group))


def create_role(call: IamCall) -> IamResult:
    """Create a role with the requested trust policy and settings, and return its description (CreateRole)."""
    role, trust = _configured(call, new(call, Role)), _trust(call, "AssumeRolePolicyDocument")
    return created(call, replace(role, tags=call.tags(), boundary=_boundary(call), trust=trust))


def get(kind: type[Entity], call: IamCall) -> IamResult:
    """Return the description of the role or managed policy that the call names (GetRole, GetPolicy)."""
    return {kind.kind.title(): shapes.whole(call, call.entity(kind))}


def get_user(call: IamCall) -> IamResult:
    """Return the description of the named user, or by default of the calling user or account (GetUser)."""
    user, name = call.user(), call.account.name
    if user is None:
        return {"User": {"UserId": account_id(name), "Arn": iam_arn(name, "root"), "CreateDate": date(0)}}
    return {"User": shapes.whole(call, user)}


def get_group(call: IamCall) -> IamResult:
    """Return the description of a group, and a page of its users (GetGroup)."""
    group = call.entity(Group)
    users = call.page("Users", items_of(_members(call, group)), partial(shapes.listed, call))
    return {"Group": shapes.whole(call, group), **users}


def list_all(kind: type[Entity], call: IamCall) -> IamResult:
    """Return a page of the account's entities of one kind (ListUsers, ListGroups, ListRoles)."""
    return call.page(f"{kind.kind.title()}s", call.below_prefix(call.account.every(kind)), partial(shapes.listed, call))


def delete(kind: type[PolicyHolder], call: IamCall) -> None:
    """Delete the user, group or role that the call names (DeleteUser, DeleteGroup, DeleteRole).

    Raises:
        DeleteConflict: The entity still has policies, access keys or group memberships.
    """
    holder = call.entity(kind)
    left = {"detach all policies": bool(holder.attached), "delete policies": bool(holder.inline)}
    if isinstance(holder, User):
        left |= {"delete access keys": bool(keys_of(call, holder)), "remove it from its groups": bool(holder.groups)}
    if isinstance(holder, Group):
        left["remove users from group"] = bool(_members(call, holder))
    if steps := [step for step, is_left in left.items() if is_left]:
        raise DeleteConflict(f"Cannot delete entity, must {' and '.join(steps)} first.")
    call.delete(holder)


def update_user(call: IamCall) -> None:
    """Change the name or path of a user (UpdateUser). The user's access keys stay valid."""
    user = call.entity(User)
    name = _rename(call, user)
    for key in keys_of(call, user):
        call.put(replace(key, user=name))


def update_group(call: IamCall) -> None:
    """Change the name or path of a group (UpdateGroup). The group keeps its members."""
    group = call.entity(Group)
    name = _rename(call, group)
    for user in _members(call, group):
        call.put(replace(user, groups=tuple(name if each == group.name else each for each in user.groups)))


def update_role(call: IamCall) -> IamResult:
    """Change the description or the maximum session duration of a role (UpdateRole). The result is empty."""
    call.put(_configured(call, call.entity(Role)))
    return {}


def update_description(call: IamCall) -> IamResult:
    """Replace the description text of a role, and return the updated role (UpdateRoleDescription)."""
    role = replace(call.entity(Role), description=call.parameters.text("Description"))
    call.put(role)
    return {"Role": shapes.whole(call, role)}


def update_trust(call: IamCall) -> None:
    """Replace the trust policy of a role (UpdateAssumeRolePolicy)."""
    call.put(replace(call.entity(Role), trust=_trust(call, "PolicyDocument")))


async def bind_trust(call: IamCall, find_other: FindAccount) -> None:
    """Bind the users and roles in a role's new trust policy to their current unique ids.

    This function must run after the handler of each action in `SETTING_TRUST`, before the changes are committed.

    Raises:
        MalformedPolicyDocument: The policy trusts a user or role that does not exist.
    """
    own = call.account.changed(call.changes)
    role = own.get(Role, call.name(Role))

    async def find_account(id_: str) -> Account | None:
        return own if id_ == account_id(own.name) else await find_other(id_)

    try:
        call.put(replace(role, trust_bindings=await bind(parse_trust(role.trust, "the trust policy"), find_account)))
    except MalformedPolicy as error:
        raise MalformedPolicyDocument(str(error)) from None


def add_to_group(call: IamCall) -> None:
    """Add a user to a group, unless the user is already a member (AddUserToGroup)."""
    group, user = call.entity(Group), call.entity(User)
    groups = tuple(dict.fromkeys((*user.groups, group.name)))
    check_quota("GroupsPerUser", groups, GROUPS_PER_USER_MAX)
    call.put(replace(user, groups=groups))


def remove_from_group(call: IamCall) -> None:
    """Remove a user from a group, if the user is a member (RemoveUserFromGroup)."""
    group, user = call.entity(Group), call.entity(User)
    call.put(replace(user, groups=tuple(name for name in user.groups if name != group.name)))


def list_groups_of_user(call: IamCall) -> IamResult:
    """Return a page of the groups to which a user belongs (ListGroupsForUser)."""
    groups = (call.account.get(Group, name) for name in call.entity(User).groups)
    return call.page("Groups", items_of(groups), partial(shapes.listed, call))


def tag(kind: type[Entity], call: IamCall) -> None:
    """Add tags to an entity, replacing those with the same keys, ignoring case (TagUser and similar actions)."""
    entity, added = call.entity(kind), call.tags()
    tags = _tags_without(entity, *added) | added
    check_quota("Tags", tags, TAGS_MAX)
    call.put(replace(entity, tags=tags))


def untag(kind: type[Entity], call: IamCall) -> None:
    """Remove the tags with the requested keys from an entity, ignoring case (UntagUser and similar actions)."""
    entity = call.entity(kind)
    call.put(replace(entity, tags=_tags_without(entity, *call.parameters.texts("TagKeys"))))


def list_tags(kind: type[Entity], call: IamCall) -> IamResult:
    """Return a page of an entity's tags (ListUserTags and similar actions)."""
    return call.page("Tags", ((each["Key"], each) for each in shapes.tags(call.entity(kind))), dict)


def _check_free(call: IamCall, kind: type[Entity], name: str) -> None:
    if call.account.find(kind, name) is not None:
        raise EntityAlreadyExists(f"{kind.kind.capitalize()} with name {name} already exists.")


def _rename(call: IamCall, entity: Entity) -> str:
    """Give an entity the requested new name and path, and return the new name.

    Policies name entities by ARN, so the caller also needs permission for the new ARN.
    """
    name = call.parameters.text(f"New{entity.kind.title()}Name", entity.name)
    renamed = replace(entity, name=name, path=call.parameters.text("NewPath", entity.path))
    call.require(call.account.arn(renamed), keys_of_entity(entity))
    if name.lower() != entity.name.lower():
        _check_free(call, type(entity), name)
    call.delete(entity)
    call.put(renamed)
    return name


def _members(call: IamCall, group: Group) -> list[User]:
    return [user for user in call.account.every(User) if group.name in user.groups]


def _boundary(call: IamCall) -> str:
    arn = call.parameters.text("PermissionsBoundary", "")
    return arn and call.account.arn(call.at(ManagedPolicy, arn))


def _trust(call: IamCall, parameter: str) -> str:
    document = call.document(parameter, parse_trust)
    check_size("ACLSizePerRole", [document], TRUST_CHARS_MAX)
    return document


def _configured(call: IamCall, role: Role) -> Role:
    longest_s = call.parameters.number("MaxSessionDuration", role.session_s_max, *SESSION_S_RANGE)
    return replace(role, description=call.parameters.text("Description", role.description), session_s_max=longest_s)


def _tags_without(entity: Entity, *keys: str) -> dict[str, str]:
    gone = {key.lower() for key in keys}
    return {key: value for key, value in entity.tags.items() if key.lower() not in gone}
