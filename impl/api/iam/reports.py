"""The IAM actions that report on a whole account, and the stubs for features of AWS that Amberio lacks."""

from impl.access.iam.account import BUILT_IN
from impl.access.iam.errors import NoSuchEntity
from impl.access.iam.records import Entity, Group, ManagedPolicy, PolicyHolder, Provider, Role, User
from impl.api.iam import entities, keys, policies, shapes
from impl.api.iam.call import IamCall, items_of
from impl.api.iam.wire import IamResult


def summary(call: IamCall) -> IamResult:
    """Return the numbers of the account's entities, and its quotas (GetAccountSummary)."""
    kinds: dict[str, type[Entity]] = {
        "Users": User,
        "Groups": Group,
        "Roles": Role,
        "Policies": ManagedPolicy,
        "Providers": Provider,
    }
    figures = {name: len(call.account.every(kind)) for name, kind in kinds.items()} | {
        "AccessKeysPerUserQuota": keys.KEYS_PER_USER_MAX,
        "GroupsPerUserQuota": entities.GROUPS_PER_USER_MAX,
        "PolicySizeQuota": policies.MANAGED_CHARS_MAX,
        "VersionsPerPolicyQuota": policies.VERSIONS_MAX,
    }
    for holder in (User, Group, Role):
        figures[f"AttachedPoliciesPer{holder.kind.title()}Quota"] = policies.ATTACHED_MAX
        figures[f"{holder.kind.title()}PolicySizeQuota"] = holder.inline_chars_max
    return {"SummaryMap": figures}


def details(call: IamCall) -> IamResult:
    """Return a page of users, groups, roles and policies with all their documents (GetAccountAuthorizationDetails)."""
    wanted = call.parameters.texts("Filter")
    built_in = [policy for arn, policy in BUILT_IN.items() if arn in call.attachments or arn in call.boundaries]
    found: list[Entity] = [*call.account.every(PolicyHolder), *call.account.every(ManagedPolicy), *built_in]
    page, paging = call.paged(items_of(entity for entity in found if not wanted or _filter_name(entity) in wanted))
    lists = {"UserDetailList": User, "GroupDetailList": Group, "RoleDetailList": Role, "Policies": ManagedPolicy}
    shown = {name: [_detail(call, one) for one in page if type(one) is kind] for name, kind in lists.items()}
    return {**shown, **paging}


def aliases(call: IamCall) -> IamResult:
    """Return the account's name as its only alias (ListAccountAliases)."""
    return call.page("AccountAliases", [(call.account.name, call.account.name)], str)


def nothing(member: str, call: IamCall) -> IamResult:
    """Return an empty list named `member`, for things that no user can have here, such as MFA devices.

    Terraform requests these lists before it deletes a user.

    Raises:
        NoSuchEntity: The user does not exist.
    """
    call.user()
    return call.page(member, (), str)


def no_instance_profiles(call: IamCall) -> IamResult:
    """Return an empty list for ListInstanceProfilesForRole. Raise `NoSuchEntity` if the role does not exist."""
    call.entity(Role)
    return call.page("InstanceProfiles", (), str)


def no_virtual_devices(call: IamCall) -> IamResult:
    """Return an empty list for ListVirtualMFADevices, because Amberio has no MFA."""
    call.parameters.text("AssignmentStatus", "")
    return call.page("VirtualMFADevices", (), str)


def no_login_profile(call: IamCall) -> None:
    """Raise `NoSuchEntity` for GetLoginProfile and DeleteLoginProfile, because no user has a password."""
    raise NoSuchEntity(f"Login Profile for User {call.user_name()} cannot be found.")


def _filter_name(entity: Entity) -> str:
    if isinstance(entity, ManagedPolicy):
        return "AWSManagedPolicy" if entity.is_built_in else "LocalManagedPolicy"
    return entity.kind.title()


def _detail(call: IamCall, entity: Entity) -> IamResult:
    shape = dict(shapes.whole(call, entity))
    if isinstance(entity, ManagedPolicy):
        shape["PolicyVersionList"] = [shapes.version(entity, one, with_document=True) for one in entity.versions]
    if isinstance(entity, PolicyHolder):
        inline = [{"PolicyName": name, "PolicyDocument": document} for name, document in entity.inline.items()]
        shape[f"{entity.kind.title()}PolicyList"] = inline
        shape["AttachedManagedPolicies"] = [shapes.attached(arn) for arn in entity.attached]
    if isinstance(entity, User):
        shape["GroupList"] = entity.groups
    return shape
