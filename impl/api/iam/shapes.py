"""Conversion of IAM records to the response structures of AWS's service model."""

from impl.access.iam.records import AccessKey, Entity, ManagedPolicy, PolicyHolder, Role
from impl.api.iam.call import IamCall
from impl.api.iam.wire import IamResult, date


def listed(call: IamCall, entity: Entity) -> IamResult:
    """Return the description of a user, group, role or policy for a List response, without tags or boundary."""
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
    """Return the full description of an entity for a response, including its tags and permissions boundary."""
    shape = {**listed(call, entity), "Tags": tags(entity) or None}
    if isinstance(entity, PolicyHolder) and entity.boundary:
        shape["PermissionsBoundary"] = {"PermissionsBoundaryType": "Policy", "PermissionsBoundaryArn": entity.boundary}
    return shape


def named(entity: Entity) -> IamResult:
    """Return the response fields for an entity's name and unique id, such as `UserName` and `UserId`."""
    return {f"{entity.kind.title()}Name": entity.name, f"{entity.kind.title()}Id": entity.unique_id}


def tags(entity: Entity) -> list[dict[str, str]]:
    """Return an entity's tags as a list of structures with the fields `Key` and `Value`."""
    return [{"Key": key, "Value": value} for key, value in entity.tags.items()]


def attached(arn: str) -> IamResult:
    """Return the response fields `PolicyName` and `PolicyArn` for an attached managed policy."""
    return {"PolicyName": arn.rpartition("/")[2], "PolicyArn": arn}


def version(policy: ManagedPolicy, version_id: str, with_document: bool = False) -> IamResult:
    """Return the description of a version of a managed policy, with its text only if `with_document` is true."""
    return {
        "Document": policy.versions[version_id].document if with_document else None,
        "VersionId": version_id,
        "IsDefaultVersion": version_id == policy.default,
        "CreateDate": date(policy.versions[version_id].created_s),
    }


def access_key(key: AccessKey) -> IamResult:
    """Return the description of an access key, without its secret. The field `Policy` is Amberio's extension."""
    return {
        "UserName": key.user or None,
        "AccessKeyId": key.name,
        "Status": "Active" if key.is_active else "Inactive",
        "CreateDate": date(key.created_s),
        "Policy": key.policy or None,
    }
