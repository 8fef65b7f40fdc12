"""`amberio iam`: identities and their rights, through the same API as `aws iam` and `aws sts`."""

import json
from pathlib import Path
from typing import Annotated

import typer
from botocore.exceptions import ClientError

from impl.access.names import S3_ARN
from impl.api.iam.policies import VERSIONS_MAX
from impl.cli.declarations import command, group, subgroup
from impl.cli.http import CommandError
from impl.cli.iam_client import Force, ForGroup, ForRole, ForUser, Iam, Tenant, exports, holder_of, listing, read_policy
from impl.cli.session import Session

app = group("Users, keys, groups, policies, roles and tenants.")
users_app = subgroup(app, "users", "Users: people and programs with their own keys and permissions.")
keys_app = subgroup(app, "keys", "Access keys of users and tenants.")
UserName = Annotated[str, typer.Argument(help="The user's name.")]
GroupName = Annotated[str, typer.Argument(help="The group's name.")]
PolicyName = Annotated[str, typer.Argument(help="The policy's name.")]
RoleName = Annotated[str, typer.Argument(help="The role's name.")]
TenantName = Annotated[str, typer.Argument(help="The tenant's name.")]
KeyId = Annotated[str, typer.Argument(help="The id of the access key.")]
Owner = Annotated[str | None, typer.Argument(help="The user who owns the keys. Default: yourself, or the tenant.")]
groups_app = subgroup(app, "groups", "Groups: users who share policies.")
policies_app = subgroup(app, "policies", "Managed policies, and who has them.")
roles_app = subgroup(app, "roles", "Roles: permissions that trusted callers assume temporarily.")
tenants_app = subgroup(app, "tenants", "Tenants: accounts with their own buckets, users and policies.")


@command(app, "iam whoami")
def whoami(session: Session) -> None:
    """Print the account, user or session that your key belongs to."""
    caller = Iam(session).call("GetCallerIdentity")
    session.show(caller, caller["Arn"])


@command(app, 'iam explain "$REFERENCE"')
def explain(
    session: Session,
    reference: Annotated[str, typer.Argument(help="The header x-amberio-denial, or the message that ends with it.")],
) -> None:
    """Say why a request for one of your resources was denied."""
    decoded = Iam(session).call("DecodeAuthorizationMessage", EncodedMessage=reference.strip().rpartition(" ")[2])
    denial = json.loads(decoded["DecodedMessage"])
    text = "Request {request_id} of {principal}\n{action} on {resource}\nDenied: {reason}."
    session.show(denial, text.format(**denial))


@command(app, "iam simulate s3:GetObject photos/cat.jpg --user ann --context aws:SourceIp=192.0.2.7")
def simulate(
    session: Session,
    action: Annotated[str, typer.Argument(help="The action to test, such as s3:GetObject.")],
    resource: Annotated[
        str, typer.Argument(help="The resource to test: BUCKET or BUCKET/KEY in the same account, or an ARN.")
    ] = "*",
    *,
    user: ForUser = None,
    group: ForGroup = None,
    role: ForRole = None,
    context: Annotated[
        list[str] | None, typer.Option(metavar="KEY=VALUE", help="Give a condition key this value in the request.")
    ] = None,
    tenant: Tenant = None,
) -> None:
    """Say whether the policies allow a request, and by which statement. ACLs and tables' data filters do not count."""
    iam = Iam(session, tenant)
    arn = resource if resource == "*" or resource.startswith("arn:") else S3_ARN + resource
    parameters = {"ActionNames.member.1": action, "ResourceArns.member.1": arn}
    for number, entry in enumerate(context or (), 1):
        key, _, value = entry.partition("=")
        member = f"ContextEntries.member.{number}"
        parameters |= {f"{member}.ContextKeyName": key, f"{member}.ContextKeyValues.member.1": value}
    source, policy = iam.entity(*holder_of(user, group, role))["Arn"], _bucket_policy(session, arn)
    response = iam.call("SimulatePrincipalPolicy", PolicySourceArn=source, ResourcePolicy=policy, **parameters)
    (result,) = response["EvaluationResults"]
    is_allowed = result["EvalDecision"] == "allowed"
    missing = [f"A policy tests {key}; give a value with --context." for key in result["MissingContextValues"]]
    session.show(result, f"{'Allowed' if is_allowed else 'Denied'}: {result['Reason']}.", *missing)
    if not is_allowed:
        raise typer.Exit(1)


def _bucket_policy(session: Session, arn: str) -> str | None:
    if not arn.startswith(S3_ARN):
        return None
    try:
        return str(session.client("s3").get_bucket_policy(Bucket=arn.removeprefix(S3_ARN).partition("/")[0])["Policy"])
    except ClientError as error:
        if error.response["Error"]["Code"] in ("NoSuchBucket", "NoSuchBucketPolicy"):
            return None
        raise


@command(users_app, "iam users list")
def list_users(session: Session, tenant: Tenant = None) -> None:
    """List the account's users."""
    listing(session, Iam(session, tenant).every("ListUsers", "Users"), user="UserName", created="CreateDate", arn="Arn")


@command(users_app, "iam users create ann", "iam users create ann --boundary AmazonS3FullAccess")
def create_user(
    session: Session,
    name: UserName,
    boundary: Annotated[
        str | None, typer.Option(metavar="POLICY", help="Use this policy as the user's permissions boundary.")
    ] = None,
    tenant: Tenant = None,
) -> None:
    """Create a user, with no keys or permissions."""
    iam, done = Iam(session, tenant), f"Created the user {name}, with no keys or permissions."
    iam.change("CreateUser", done, UserName=name, PermissionsBoundary=boundary and iam.policy_arn(boundary))


@command(users_app, "iam users show ann")
def show_user(session: Session, name: UserName, tenant: Tenant = None) -> None:
    """Show a user with its policies, groups and keys."""
    iam = Iam(session, tenant)
    iam.describe("User", name, Groups=_groups(iam, name), AccessKeys=_keys(iam, name))


@command(users_app, "iam users delete ann --force")
def delete_user(session: Session, name: UserName, force: Force = False, tenant: Tenant = None) -> None:
    """Delete a user. The objects that the user has written stay with the account."""
    iam = Iam(session, tenant)
    if force:
        for key in _keys(iam, name):  # first, as it may be a group that denies something
            iam.call("DeleteAccessKey", UserName=name, AccessKeyId=key)
        for each in _groups(iam, name):
            iam.call("RemoveUserFromGroup", UserName=name, GroupName=each)
    iam.delete("User", name, force)


def _groups(iam: Iam, user: str) -> list[str]:
    return [each["GroupName"] for each in iam.every("ListGroupsForUser", "Groups", UserName=user)]


def _keys(iam: Iam, user: str) -> list[str]:
    return [each["AccessKeyId"] for each in iam.every("ListAccessKeys", "AccessKeyMetadata", UserName=user)]


@command(keys_app, "iam keys list ann")
def list_keys(session: Session, user: Owner = None, tenant: Tenant = None) -> None:
    """List a user's keys."""
    keys = Iam(session, tenant).every("ListAccessKeys", "AccessKeyMetadata", UserName=user)
    listing(session, keys, key="AccessKeyId", status="Status", created="CreateDate")


@command(keys_app, "iam keys create ann", "iam keys create ann --policy backup.json")
def create_key(
    session: Session,
    user: Owner = None,
    policy: Annotated[Path | None, typer.Option(metavar="FILE", help="Limit the key to this policy, too.")] = None,
    tenant: Tenant = None,
) -> None:
    """Create an access key, and print it as `export` lines for a shell."""
    key = Iam(session, tenant).call("CreateAccessKey", UserName=user, Policy=policy and read_policy(policy))[
        "AccessKey"
    ]
    session.show(key, "# The secret is not shown again.", exports(key))


@command(keys_app, "iam keys disable AKIAEXAMPLE ann")
def disable_key(session: Session, key: KeyId, user: Owner = None, tenant: Tenant = None) -> None:
    """Make all nodes refuse a key, its sessions and its presigned URLs."""
    Iam(session, tenant).change(
        "UpdateAccessKey", f"Disabled {key}.", UserName=user, AccessKeyId=key, Status="Inactive"
    )


@command(keys_app, "iam keys enable AKIAEXAMPLE ann")
def enable_key(session: Session, key: KeyId, user: Owner = None, tenant: Tenant = None) -> None:
    """Make a disabled key valid again."""
    Iam(session, tenant).change("UpdateAccessKey", f"Enabled {key}.", UserName=user, AccessKeyId=key, Status="Active")


@command(keys_app, "iam keys delete AKIAEXAMPLE ann")
def delete_key(session: Session, key: KeyId, user: Owner = None, tenant: Tenant = None) -> None:
    """Revoke a key permanently."""
    Iam(session, tenant).change("DeleteAccessKey", f"Deleted {key}.", UserName=user, AccessKeyId=key)


@command(groups_app, "iam groups list")
def list_groups(session: Session, tenant: Tenant = None) -> None:
    """List the account's groups."""
    listing(session, Iam(session, tenant).every("ListGroups", "Groups"), group="GroupName", arn="Arn")


@command(groups_app, "iam groups create staff")
def create_group(session: Session, name: GroupName, tenant: Tenant = None) -> None:
    """Create an empty group."""
    Iam(session, tenant).change("CreateGroup", f"Created the group {name}.", GroupName=name)


@command(groups_app, "iam groups show staff")
def show_group(session: Session, name: GroupName, tenant: Tenant = None) -> None:
    """Show a group with its policies and users."""
    iam = Iam(session, tenant)
    iam.describe("Group", name, Users=_users(iam, name))


@command(groups_app, "iam groups add staff ann")
def add_group(session: Session, name: GroupName, user: UserName, tenant: Tenant = None) -> None:
    """Add a user to a group."""
    Iam(session, tenant).change("AddUserToGroup", f"Added {user} to {name}.", GroupName=name, UserName=user)


@command(groups_app, "iam groups remove staff ann")
def remove_group(session: Session, name: GroupName, user: UserName, tenant: Tenant = None) -> None:
    """Remove a user from a group."""
    Iam(session, tenant).change("RemoveUserFromGroup", f"Removed {user} from {name}.", GroupName=name, UserName=user)


@command(groups_app, "iam groups delete staff --force")
def delete_group(session: Session, name: GroupName, force: Force = False, tenant: Tenant = None) -> None:
    """Delete a group, but not its users."""
    iam = Iam(session, tenant)
    for user in _users(iam, name) if force else ():
        iam.call("RemoveUserFromGroup", GroupName=name, UserName=user)
    iam.delete("Group", name, force)


def _users(iam: Iam, name: str) -> list[str]:
    return [user["UserName"] for user in iam.every("GetGroup", "Users", GroupName=name)]


@command(policies_app, "iam policies list")
def list_policies(session: Session, tenant: Tenant = None) -> None:
    """List the account's policies, and the built-in ones."""
    policies = Iam(session, tenant).every("ListPolicies", "Policies")
    listing(session, policies, policy="PolicyName", version="DefaultVersionId", attached="AttachmentCount", arn="Arn")


@command(policies_app, "iam policies put home home.json")
def put_policy(
    session: Session,
    name: PolicyName,
    file: Annotated[Path, typer.Argument(help="The policy, in JSON.")],
    tenant: Tenant = None,
) -> None:
    """Create a policy, or put a new version of it into force.

    If the policy already has five versions, the oldest that is not in force is deleted.
    """
    iam, document = Iam(session, tenant), read_policy(file)
    if (arn := iam.policy_arns("Local").get(name)) is None:
        iam.change("CreatePolicy", f"Created the policy {name}.", PolicyName=name, PolicyDocument=document)
        return
    _drop_versions(iam, arn, kept=VERSIONS_MAX - 2)
    iam.change("CreatePolicyVersion", f"Updated {name}.", PolicyArn=arn, PolicyDocument=document, SetAsDefault="true")


@command(policies_app, "iam policies show home > home.json")
def show_policy(session: Session, name: PolicyName, tenant: Tenant = None) -> None:
    """Print the version of a policy that is in force."""
    iam = Iam(session, tenant)
    policy = iam.call("GetPolicy", PolicyArn=iam.policy_arn(name))["Policy"]
    version = iam.call("GetPolicyVersion", PolicyArn=policy["Arn"], VersionId=policy["DefaultVersionId"])
    document = json.loads(version["PolicyVersion"]["Document"])
    session.show(document, json.dumps(document, indent=2))


@command(
    policies_app, "iam policies attach home --group staff", "iam policies attach AmazonS3ReadOnlyAccess --user ann"
)
def attach_policy(
    session: Session,
    name: PolicyName,
    *,
    user: ForUser = None,
    group: ForGroup = None,
    role: ForRole = None,
    tenant: Tenant = None,
) -> None:
    """Attach a policy to a user, group or role."""
    _change(Iam(session, tenant), "Attach", name, *holder_of(user, group, role))


@command(policies_app, "iam policies detach home --group staff")
def detach_policy(
    session: Session,
    name: PolicyName,
    *,
    user: ForUser = None,
    group: ForGroup = None,
    role: ForRole = None,
    tenant: Tenant = None,
) -> None:
    """Detach a policy from a user, group or role."""
    _change(Iam(session, tenant), "Detach", name, *holder_of(user, group, role))


@command(policies_app, "iam policies delete home")
def delete_policy(session: Session, name: PolicyName, tenant: Tenant = None) -> None:
    """Delete an unattached policy, with all its versions."""
    iam = Iam(session, tenant)
    policy = iam.call("GetPolicy", PolicyArn=iam.policy_arn(name))["Policy"]
    if not policy["AttachmentCount"] and not policy["PermissionsBoundaryUsageCount"]:
        _drop_versions(iam, policy["Arn"], kept=0)
    iam.change("DeletePolicy", f"Deleted the policy {name}.", PolicyArn=policy["Arn"])


def _change(iam: Iam, verb: str, policy: str, kind: str, holder: str) -> None:
    done = f"{verb}ed {policy}: {kind.lower()} {holder}."
    iam.change(f"{verb}{kind}Policy", done, PolicyArn=iam.policy_arn(policy), **{f"{kind}Name": holder})


def _drop_versions(iam: Iam, arn: str, kept: int) -> None:
    """Delete all but the newest `kept` of the versions that are not in force."""
    others = [one for one in iam.every("ListPolicyVersions", "Versions", PolicyArn=arn) if not one["IsDefaultVersion"]]
    for version in others[kept:]:
        iam.call("DeletePolicyVersion", PolicyArn=arn, VersionId=version["VersionId"])


@command(roles_app, "iam roles list")
def list_roles(session: Session, tenant: Tenant = None) -> None:
    """List the account's roles."""
    listing(session, Iam(session, tenant).every("ListRoles", "Roles"), role="RoleName", arn="Arn")


@command(roles_app, "iam roles create auditor --trust-user ann", "iam roles create deploy --trust github.json")
def create_role(
    session: Session,
    name: RoleName,
    *,
    trust: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Read the role's trust policy from this file.")
    ] = None,
    trust_user: Annotated[list[str] | None, typer.Option(metavar="NAME", help="Let this user assume the role.")] = None,
    hours: Annotated[int, typer.Option(metavar="N", help="Limit the role's sessions to this many hours.")] = 1,
    tenant: Tenant = None,
) -> None:
    """Create a role with no permissions."""
    if bool(trust) == bool(trust_user):
        raise CommandError("say who may assume the role, with either --trust or --trust-user")
    iam = Iam(session, tenant)
    users = [iam.entity("User", user)["Arn"] for user in trust_user or ()]
    statement = {"Effect": "Allow", "Principal": {"AWS": users}, "Action": "sts:AssumeRole"}
    document = read_policy(trust) if trust else json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    done = f"Created the role {name}."
    iam.change("CreateRole", done, RoleName=name, AssumeRolePolicyDocument=document, MaxSessionDuration=hours * 3600)


@command(roles_app, "iam roles show auditor")
def show_role(session: Session, name: RoleName, tenant: Tenant = None) -> None:
    """Show a role with its policies."""
    Iam(session, tenant).describe("Role", name)


@command(roles_app, "iam roles assume auditor --minutes 30")
def assume_role(
    session: Session,
    role: Annotated[str, typer.Argument(help="The role's name or ARN.")],
    minutes: Annotated[int, typer.Option(metavar="N", help="Let the session last this many minutes.")] = 60,
    policy: Annotated[Path | None, typer.Option(metavar="FILE", help="Limit the session to this policy.")] = None,
) -> None:
    """Assume a role, and print its temporary credentials as `export` lines for a shell."""
    iam = Iam(session)
    caller = iam.call("GetCallerIdentity")
    keys = iam.call(
        "AssumeRole",
        RoleArn=role if role.startswith("arn:") else f"arn:aws:iam::{caller['Account']}:role/{role}",
        RoleSessionName=caller["UserId"].rpartition(":")[2],
        DurationSeconds=minutes * 60,
        Policy=policy and read_policy(policy),
    )["Credentials"]
    session.show(keys, f"# Valid until {keys['Expiration']}.", exports(keys))


@command(roles_app, "iam roles delete auditor --force")
def delete_role(session: Session, name: RoleName, force: Force = False, tenant: Tenant = None) -> None:
    """Delete a role, which ends its sessions."""
    Iam(session, tenant).delete("Role", name, force)


@command(tenants_app, "iam tenants list")
def list_tenants(session: Session) -> None:
    """List all tenants."""
    tenants = Iam(session).every("ListTenants", "Tenants")
    listing(session, tenants, tenant="TenantName", account="AccountId", status="Status", created="CreateDate")


@command(tenants_app, "iam tenants create acme")
def create_tenant(
    session: Session,
    name: TenantName,
    accept_grants: Annotated[
        bool, typer.Option("--accept-grants", help="Create the tenant even if buckets or policies already name it.")
    ] = False,
) -> None:
    """Create a tenant, and print its first key, which may do everything in its account."""
    made = Iam(session).call("CreateTenant", TenantName=name, AcceptGrants=str(accept_grants).lower())
    about = f"# {name} is the account {made['Tenant']['AccountId']}. The secret is not shown again."
    session.show(made, about, exports(made["AccessKey"]))


@command(tenants_app, "iam tenants suspend acme")
def suspend_tenant(session: Session, name: TenantName) -> None:
    """Refuse all keys and sessions of a tenant."""
    Iam(session).change("UpdateTenant", f"Suspended {name}.", TenantName=name, Status="Inactive")


@command(tenants_app, "iam tenants resume acme")
def resume_tenant(session: Session, name: TenantName) -> None:
    """Accept the keys and sessions of a suspended tenant again."""
    Iam(session).change("UpdateTenant", f"Resumed {name}.", TenantName=name, Status="Active")


@command(tenants_app, "iam tenants delete acme")
def delete_tenant(session: Session, name: TenantName) -> None:
    """Delete a tenant that has no buckets, users, groups, roles or policies left."""
    Iam(session).change("DeleteTenant", f"Deleted the tenant {name}.", TenantName=name)
