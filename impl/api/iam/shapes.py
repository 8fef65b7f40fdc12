"""Records as the structures of AWS's service model."""

from impl.access.iam.records import AccessKey, Entity, ManagedPolicy, PolicyHolder, Role
from impl.api.iam.call import IamCall
from impl.api.iam.wire import IamResult, date


def listed(call: IamCall, entity: Entity) -> IamResult:
    """A user, group, role or policy as lists show it."""
    arn = call.account.arn(entity)
    shape = {"Path": entity.path, **named(entity), "Arn": arn, "CreateDate": date(entity.created_s)}
    if isinstance(entity, Role):
        shape |= {
            "AssumeRolePolicyDocument": entity.trust,
            "Description": entity.description or None,
            "MaxSessionDuration": entity.session_s_max,
        }
    if isinstance(entity, ManagedPolicy):
        shape |= {
            "DefaultVersionId": entity.default,
            "AttachmentCount": call.attachments[arn],
            "PermissionsBoundaryUsageCount": call.boundaries[arn],
            "IsAttachable": True,
            "Description": entity.description or None,
            "UpdateDate": date(max(version.created_s for version in entity.versions.values())),
        }
    return shape


def whole(call: IamCall, entity: Entity) -> IamResult:
    """The same with its boundary and its tags."""
    shape = {**listed(call, entity), "Tags": tags(entity) or None}
    if isinstance(entity, PolicyHolder) and entity.boundary:
        shape["PermissionsBoundary"] = {"PermissionsBoundaryType": "Policy", "PermissionsBoundaryArn": entity.boundary}
    return shape


def named(entity: Entity) -> IamResult:
    """Only its name and its id."""
    return {f"{entity.kind.title()}Name": entity.name, f"{entity.kind.title()}Id": entity.unique_id}


def tags(entity: Entity) -> list[dict[str, str]]:
    """Its tags."""
    return [{"Key": key, "Value": value} for key, value in entity.tags.items()]


def attached(arn: str) -> IamResult:
    """An attached policy."""
    return {"PolicyName": arn.rpartition("/")[2], "PolicyArn": arn}


def version(policy: ManagedPolicy, version_id: str, with_document: bool = False) -> IamResult:
    """A version of a managed policy."""
    return {
        "Document": policy.versions[version_id].document if with_document else None,
        "VersionId": version_id,
        "IsDefaultVersion": version_id == policy.default,
        "CreateDate": date(policy.versions[version_id].created_s),
    }


def access_key(key: AccessKey) -> IamResult:
    """A key without its secret. `Policy` is our addition."""
    return {
        "UserName": key.user or None,
        "AccessKeyId": key.name,
        "Status": "Active" if key.is_active else "Inactive",
        "CreateDate": date(key.created_s),
        "Policy": key.policy or None,
    }
