"""The managed policies that every account has: AWS's for the services offered here, and two for operators."""

import json
from typing import Final

from impl.access.arns import canonical_user_id
from impl.access.iam.records import ManagedPolicy, PolicyVersion

BUILT_IN_ARN: Final = "arn:aws:iam::aws:policy/"
_S3_READS: Final = ("s3:Get*", "s3:List*")
_IAM_READS: Final = ("iam:Get*", "iam:List*", "iam:Simulate*")


def _policy(name: str, *actions: str, effect: str = "Allow") -> ManagedPolicy:
    document = {"Version": "2012-10-17", "Statement": [{"Effect": effect, "Action": actions, "Resource": "*"}]}
    unique_id = ManagedPolicy.id_prefix + canonical_user_id(name)[:17].upper()
    versions = {"v1": PolicyVersion(json.dumps(document), 0)}
    return ManagedPolicy(name=name, unique_id=unique_id, versions=versions, is_built_in=True)


BUILT_IN: Final = {
    BUILT_IN_ARN + policy.name: policy
    for policy in (
        _policy("AdministratorAccess", "*"),
        _policy("AmazonS3FullAccess", "s3:*"),
        _policy("AmazonS3ReadOnlyAccess", *_S3_READS),
        _policy("AmberioAdminFullAccess", "admin:*"),
        _policy("AmberioAdminReadOnlyAccess", "admin:Get*", "admin:List*"),
        _policy("AWSDenyAll", "*", effect="Deny"),
        _policy("IAMFullAccess", "iam:*"),
        _policy("IAMReadOnlyAccess", *_IAM_READS),
        _policy("ReadOnlyAccess", *_S3_READS, *_IAM_READS),
    )
}
"""By ARN."""
