"""Bugs in IAM and STS that the reference model has shown."""

import pytest

from tracegen.amberio.model.identities import policy_of
from tracegen.amberio.model.principals import iam_arn
from tracegen.amberio.model.steps import Chosen, Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import replay

pytestmark = pytest.mark.deep

ALL = {"Effect": "Allow", "Action": "*", "Resource": "*"}


@pytest.mark.parametrize(("name", "parameter"), [("MFADevices", "UserName"), ("InstanceProfilesForRole", "RoleName")])
def test_listing_mfa_devices_or_instance_profiles_needs_an_existing_user_or_role(name: str, parameter: str) -> None:
    replay(Setup(1), Step(1, "alice", f"iam:List{name}").but(**{parameter: "a"}))


def test_a_denial_by_the_tags_of_a_user_covers_its_simulation() -> None:
    policy = policy_of(ALL, {**ALL, "Effect": "Deny", "Condition": {"Null": {"aws:ResourceTag/class": "false"}}})
    replay(
        Setup(1),
        Step(1, "alice", "iam:CreateUser", UserName="a", Tags=[{"Key": "class", "Value": "secret"}]),
        Step(2, "alice", "iam:PutUserPolicy", UserName="a", PolicyName="a", PolicyDocument=policy),
        Step(3, "alice", "iam:CreateAccessKey", UserName="a"),
        Step(
            4,
            Chosen(3, "AccessKeyId"),
            "iam:GetContextKeysForPrincipalPolicy",
            PolicySourceArn=iam_arn("alice", "user/a"),
        ),
    )


def test_a_session_keeps_its_managed_policy_in_a_role_of_another_account() -> None:
    trust = policy_of({"Effect": "Allow", "Action": "sts:*", "Principal": {"AWS": "alice"}})
    limits = [{"arn": iam_arn("alice", "policy/a")}]
    replay(
        Setup(1),
        Step(1, "alice", "iam:CreateRole", RoleName="a", AssumeRolePolicyDocument=trust),
        Step(2, "alice", "iam:PutRolePolicy", RoleName="a", PolicyName="a", PolicyDocument=policy_of(ALL)),
        Step(3, "bob", "iam:CreateRole", RoleName="b", AssumeRolePolicyDocument=trust),
        Step(4, "bob", "iam:PutRolePolicy", RoleName="b", PolicyName="a", PolicyDocument=policy_of(ALL)),
        Step(5, "alice", "iam:CreatePolicy", PolicyName="a", PolicyDocument=policy_of({**ALL, "Action": "sts:*"})),
        Step(
            6, "alice", "sts:AssumeRole", RoleArn=iam_arn("alice", "role/a"), RoleSessionName="ann", PolicyArns=limits
        ),
        Step(7, Chosen(6, "AccessKeyId"), "sts:AssumeRole", RoleArn=iam_arn("bob", "role/b"), RoleSessionName="ann"),
        Step(8, Chosen(7, "AccessKeyId"), "sts:GetAccessKeyInfo", AccessKeyId="bob"),
        Step(9, Chosen(7, "AccessKeyId"), "iam:ListUsers"),
    )


def test_an_account_whose_changes_were_undone_is_the_same_as_its_backup() -> None:
    replay(
        Setup(1),
        Step(1, "alice", "iam:CreateUser", UserName="a"),
        Step(2, "root", "admin:ExportConfiguration"),
        Step(3, "alice", "iam:CreateUser", UserName="b"),
        Step(4, "alice", "iam:DeleteUser", UserName="b"),
        Step(5, "root", "admin:ImportConfiguration", backup={"format": 1, "registers": Chosen(2, "Registers")}),
    )


def test_a_batch_delete_reports_a_missing_key_only_to_a_caller_who_may_list() -> None:
    policy = policy_of(ALL, {**ALL, "Effect": "Deny", "Action": "s3:ListBucket"})
    batch = {"Objects": [{"Key": "a", "ETag": "*"}]}
    replay(
        Setup(1),
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(2, "alice", "iam:CreateUser", UserName="a"),
        Step(3, "alice", "iam:PutUserPolicy", UserName="a", PolicyName="a", PolicyDocument=policy),
        Step(4, "alice", "iam:CreateAccessKey", UserName="a"),
        Step(5, Chosen(4, "AccessKeyId"), "s3:DeleteObjects", Bucket="photos", Delete=batch),
    )
