"""`amberio policies`."""

import json
from pathlib import Path

from impl.api.iam.policies import VERSIONS_MAX
from impl.cli.declaring import command, group
from impl.cli.iam.client import ForGroup, ForRole, ForUser, Iam, Tenant, holder_of, listing, read_policy
from impl.cli.session import Session

app = group("Managed policies, and who has them.")


@command(app, "policies list", name="list")
def list_all(session: Session, tenant: Tenant = None) -> None:
    """List the account's policies, and the built-in ones."""
    policies = Iam(session, tenant).every("ListPolicies", "Policies")
    listing(session, policies, policy="PolicyName", version="DefaultVersionId", attached="AttachmentCount", arn="Arn")


@command(app, "policies put home home.json")
def put(session: Session, name: str, file: Path, tenant: Tenant = None) -> None:
    """Create a policy, or put a new version of it into force. Of five versions, the oldest is dropped."""
    iam, document = Iam(session, tenant), read_policy(file)
    if (arn := iam.policy_arns("Local").get(name)) is None:
        iam.change("CreatePolicy", f"Created the policy {name}.", PolicyName=name, PolicyDocument=document)
        return
    _drop_versions(iam, arn, kept=VERSIONS_MAX - 2)
    iam.change("CreatePolicyVersion", f"Updated {name}.", PolicyArn=arn, PolicyDocument=document, SetAsDefault="true")


@command(app, "policies show home > home.json")
def show(session: Session, name: str, tenant: Tenant = None) -> None:
    """Print the version of a policy that is in force."""
    iam = Iam(session, tenant)
    policy = iam.call("GetPolicy", PolicyArn=iam.policy_arn(name))["Policy"]
    version = iam.call("GetPolicyVersion", PolicyArn=policy["Arn"], VersionId=policy["DefaultVersionId"])
    document = json.loads(version["PolicyVersion"]["Document"])
    session.show(document, json.dumps(document, indent=2))


@command(app, "policies attach home --group staff", "policies attach AmazonS3ReadOnlyAccess --user ann")
def attach(
    session: Session,
    name: str,
    *,
    user: ForUser = None,
    group: ForGroup = None,
    role: ForRole = None,
    tenant: Tenant = None,
) -> None:
    """Give a policy to a user, group or role."""
    _change(Iam(session, tenant), "Attach", name, *holder_of(user, group, role))


@command(app, "policies detach home --group staff")
def detach(
    session: Session,
    name: str,
    *,
    user: ForUser = None,
    group: ForGroup = None,
    role: ForRole = None,
    tenant: Tenant = None,
) -> None:
    """Take a policy from a user, group or role."""
    _change(Iam(session, tenant), "Detach", name, *holder_of(user, group, role))


@command(app, "policies delete home")
def delete(session: Session, name: str, tenant: Tenant = None) -> None:
    """Delete a policy that nobody has, with all its versions."""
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
