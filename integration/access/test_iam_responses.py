"""Every action that is answered, by boto3: the results fit AWS's service model, and equal those of moto's imitation."""

import re
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore import xform_name
from botocore.exceptions import ClientError

from impl.access.tests.policies import allow, document
from impl.api.iam.api import SERVICES
from impl.api.iam.tests.rig import ISSUER, trusting
from integration.support.cluster import running
from integration.support.iam_cluster import IamNodes

pytestmark = pytest.mark.gate

OF_HOLDERS = """
    Get{0}=NoSuchEntity Create{0} Create{0}=EntityAlreadyExists Get{0} List{0}s Update{0}
    Put{0}Policy Get{0}Policy List{0}Policies Delete{0}=DeleteConflict Delete{0}Policy Get{0}Policy=NoSuchEntity
    Attach{0}Policy ListAttached{0}Policies ListEntitiesForPolicy Detach{0}Policy Detach{0}Policy=NoSuchEntity
"""
STEPS = f"""
    CreatePolicy CreatePolicy=EntityAlreadyExists GetPolicy ListPolicies
    {" ".join(map(OF_HOLDERS.format, ("User", "Group", "Role")))}
    AddUserToGroup GetGroup ListGroupsForUser GetAccountAuthorizationDetails RemoveUserFromGroup
    CreateAccessKey UpdateAccessKey ListAccessKeys GetAccessKeyInfo DeleteUser=DeleteConflict DeleteAccessKey
    UpdateRoleDescription UpdateAssumeRolePolicy AssumeRole GetSessionToken GetFederationToken GetCallerIdentity
    PutUserPermissionsBoundary DeleteUserPermissionsBoundary PutRolePermissionsBoundary DeleteRolePermissionsBoundary
    CreateOpenIDConnectProvider GetOpenIDConnectProvider ListOpenIDConnectProviders AddClientIDToOpenIDConnectProvider
    RemoveClientIDFromOpenIDConnectProvider UpdateOpenIDConnectProviderThumbprint
    {" ".join(map("Tag{0} Untag{0} List{0}Tags".format, ("User", "Role", "Policy", "OpenIDConnectProvider")))}
    SimulatePrincipalPolicy SimulateCustomPolicy GetContextKeysForPrincipalPolicy GetContextKeysForCustomPolicy
    CreatePolicyVersion GetPolicyVersion SetDefaultPolicyVersion ListPolicyVersions DeletePolicyVersion
    GetAccountSummary ListAccountAliases GetLoginProfile=NoSuchEntity DeleteLoginProfile=NoSuchEntity ListMFADevices
    ListInstanceProfilesForRole ListServiceSpecificCredentials ListSigningCertificates ListSSHPublicKeys
    ListVirtualMFADevices DeleteOpenIDConnectProvider DeleteUser DeleteGroup DeleteRole DeletePolicy
""".split()
"""Actions in order, some with the error that they must get."""
ELSEWHERE = {"AssumeRoleWithWebIdentity", "DecodeAuthorizationMessage"}
NOT_COMPARED = {"GetCallerIdentity", "GetAccountSummary", "ListAccountAliases", "ListPolicyVersions"}
"""The actions whose results are not compared with moto's.

They describe the caller or the account, except ListPolicyVersions, for which moto lists the oldest version first.
"""
ALSO_GIVEN = {"UserName", "Scope", "Path", "Description", "ClientIDList"}
RANDOM = re.compile("(User|Group|Role|Policy|Key)Id$|^SecretAccessKey|^SessionToken")


def walk(clients: dict[str, Any], left_out: str | None = None) -> Iterator[Any]:
    """Run STEPS, and yield each result or error code; None if moto lacks the action or the error is `left_out`."""
    start = f"arn:aws:iam::{clients['sts'].get_caller_identity()['Account']}:"
    policy = document(allow("s3:GetObject", "arn:aws:s3:::b/${aws:username}/a+b c"))
    values: dict[str, Any] = {
        **dict.fromkeys(("UserName", "GroupName", "RoleName", "PolicyName", "RoleSessionName", "Name"), "it"),
        **dict.fromkeys(("PolicyArn", "PermissionsBoundary"), f"{start}policy/a/it"),
        "Path": "/a/", "Description": "<&>", "Scope": "Local", "Status": "Inactive", "ActionNames": ["s3:GetObject"],
        "RoleArn": f"{start}role/a/it", "PolicySourceArn": f"{start}user/a/it", "PolicyInputList": [policy],
        "AssumeRolePolicyDocument": trusting("*").replace("sts:*", "sts:AssumeRole"),
        "Tags": [{"Key": "a", "Value": "1"}, {"Key": "b", "Value": ""}], "TagKeys": ["a"],
        "Url": ISSUER, "ClientIDList": ["app"], "ClientID": "other", "ThumbprintList": ["a" * 40],
        "OpenIDConnectProviderArn": f"{start}oidc-provider/issuer.example",
    }  # fmt: skip
    for action, _, expected in (step.partition("=") for step in STEPS):
        if expected == left_out:
            yield None
            continue
        values["PolicyDocument"] = values["AssumeRolePolicyDocument"] if "Assume" in action else policy
        values["VersionId"] = "v1" if action == "DeletePolicyVersion" else "v2"
        client = clients[SERVICES[action]]
        shape = client.meta.service_model.operation_model(action).input_shape
        names = {*shape.required_members, *(ALSO_GIVEN & shape.members.keys())} if shape else ()
        try:
            result = getattr(client, xform_name(action))(**{name: values[name] for name in names})
            values["AccessKeyId"] = result.get("AccessKey", values).get("AccessKeyId")
            del result["ResponseMetadata"]
            yield result
        except ClientError as error:
            yield error.response["Error"]["Code"]
        except NotImplementedError:
            yield None


def lacking(value: Any, shape: Any) -> Iterator[str]:
    if shape.type_name == "structure":
        yield from set(shape.required_members) - value.keys()
        yield from (name for key in value for name in lacking(value[key], shape.members[key]))
    if shape.type_name == "list":
        yield from (name for member in value for name in lacking(member, shape.member))


def differences(ours: Any, theirs: Any, at: str) -> Iterator[str]:
    if isinstance(ours, dict) and isinstance(theirs, dict):
        for key in ours.keys() & theirs.keys():
            yield from () if RANDOM.search(key) else differences(ours[key], theirs[key], f"{at}.{key}")
    elif isinstance(ours, list) and isinstance(theirs, list) and len(ours) == len(theirs):
        yield from (line for one, other in zip(ours, theirs, strict=True) for line in differences(one, other, at))
    elif not isinstance(ours, datetime) and len({re.sub(r"\d{12}", "", str(each)) for each in (ours, theirs)}) > 1:
        yield f"{at}: {ours!r}, not {theirs!r}"


@pytest.mark.deep
def test_every_action_is_answered_as_aws_describes_it_or_refused(tmp_path: Path) -> None:
    from moto import mock_aws  # late: it takes a second

    with running(nodes := IamNodes(tmp_path, 1, more={"access": {"oidc_issuers": [ISSUER]}})):
        clients = {"iam": nodes.operator.iam, "sts": nodes.operator.sts}
        known = {name for client in clients.values() for name in client.meta.service_model.operation_names}
        assert {nodes.operator.query(name)["Error"]["Code"] for name in known - SERVICES.keys()} == {"InvalidAction"}
        results = list(walk(clients))
    assert {step.partition("=")[0] for step in STEPS} | ELSEWHERE == known & SERVICES.keys()
    with mock_aws():  # unlike AWS, it deletes users that have keys, and groups that have policies
        imitated = list(
            walk({service: boto3.Session().client(service, "us-east-1") for service in clients}, "DeleteConflict")
        )
    found: list[str] = []
    for step, ours, theirs in zip(STEPS, results, imitated, strict=True):
        action, _, error = step.partition("=")
        assert (ours if isinstance(ours, str) else "") == error, step
        shape = clients[SERVICES[action]].meta.service_model.operation_model(action).output_shape
        found += lacking(ours, shape) if shape and not error else ()
        found += differences(ours, theirs, step) if theirs is not None and step not in NOT_COMPARED else ()
    assert not found, "\n".join(found)
