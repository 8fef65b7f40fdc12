"""Real nodes with an operator's key, and boto3 clients of S3, IAM and STS for any caller."""

from dataclasses import dataclass
from functools import cached_property
from typing import Any

import urllib3
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from impl.access.tests.policies import document
from integration.support import presets
from integration.support.cluster import Nodes, boto_client
from integration.support.names import unique_name
from integration.support.presets import OPERATOR, Preset


@dataclass
class Caller:
    """An identity in a test cluster, with boto3 clients that sign with its credentials.

    `keys` holds the credentials as IAM or STS returns them. The clients `iam` and `sts` use the first node, and `s3`
    uses the last node.
    """

    nodes: Nodes
    keys: dict[str, Any]

    @property
    def credentials(self) -> Credentials:
        return Credentials(self.keys["AccessKeyId"], self.keys["SecretAccessKey"], self.keys.get("SessionToken"))

    def client(self, service: str, node: str, host: str = "127.0.0.1", **config: Any) -> Any:
        return boto_client(service, f"http://{host}:{self.nodes.ports[node]}", self.credentials, **config)

    @cached_property
    def iam(self) -> Any:
        return self.client("iam", "n1")

    @cached_property
    def sts(self) -> Any:
        return self.client("sts", "n1")

    @cached_property
    def s3(self) -> Any:
        return self.client("s3", self.nodes.names[-1])

    @cached_property
    def arn(self) -> str:
        return str(self.query("GetCallerIdentity")["Arn"])

    def query(self, action: str, **parameters: str) -> Any:
        """Send a signed IAM or STS action, and return the decoded JSON response, even if it is an error.

        This also works for actions that boto3 does not know.
        """
        url = f"http://127.0.0.1:{self.nodes.ports['n1']}/"
        request = AWSRequest("POST", url, {"Accept": "application/json"}, {"Action": action, **parameters})
        SigV4Auth(self.credentials, "iam", "us-east-1").add_auth(request)
        return urllib3.request("POST", url, body=request.body, headers=dict(request.headers)).json()

    def user(self, name: str, *statements: dict[str, Any]) -> "Caller":
        """Create a user with an access key in this account, and return a `Caller` for the user.

        Any `statements` become the user's inline policy.
        """
        self.iam.create_user(UserName=name)
        if statements:
            self.iam.put_user_policy(UserName=name, PolicyName="own", PolicyDocument=document(*statements))
        return Caller(self.nodes, self.iam.create_access_key(UserName=name)["AccessKey"])

    def role(self, name: str, trust: dict[str, Any], *statements: dict[str, Any]) -> str:
        """Create a role in this account, and return its ARN.

        `trust` holds fields of the trust policy's statement, such as `Principal`. `statements` form the inline policy.
        """
        trusting = document({"Effect": "Allow", "Action": "sts:*", **trust})
        arn = self.iam.create_role(RoleName=name, AssumeRolePolicyDocument=trusting)["Role"]["Arn"]
        self.iam.put_role_policy(RoleName=name, PolicyName="own", PolicyDocument=document(*statements))
        return str(arn)

    def assume(self, arn: str, **more: Any) -> "Caller":
        return Caller(self.nodes, self.sts.assume_role(RoleArn=arn, RoleSessionName="test", **more)["Credentials"])

    def bucket(self, *keys: str, **more: str) -> str:
        """Create a bucket with a small object under each key, and return the bucket's unique name."""
        name = unique_name("bucket-")
        self.s3.create_bucket(Bucket=name, **more)
        for key in keys:
            self.s3.put_object(Bucket=name, Key=key, Body=b"content")
        return name


@dataclass
class IamNodes(Nodes):
    """A test cluster whose credentials file has a single root key, with which `operator` signs."""

    preset: Preset = presets.IAM

    @cached_property
    def operator(self) -> Caller:
        return Caller(self, {"AccessKeyId": OPERATOR[0], "SecretAccessKey": OPERATOR[1]})

    def tenant(self, name: str = "") -> Caller:
        """Create a tenant account, with a unique name by default, and return a `Caller` with its access key."""
        return Caller(self, self.operator.query("CreateTenant", TenantName=name or unique_name("t"))["AccessKey"])
