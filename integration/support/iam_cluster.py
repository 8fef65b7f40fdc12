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
    """Credentials, as IAM or STS returns them. IAM and STS go to the first node, and S3 to the last."""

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
        """The JSON answer to an action, also to one that boto3 does not know."""
        url = f"http://127.0.0.1:{self.nodes.ports['n1']}/"
        request = AWSRequest("POST", url, {"Accept": "application/json"}, {"Action": action, **parameters})
        SigV4Auth(self.credentials, "iam", "us-east-1").add_auth(request)
        return urllib3.request("POST", url, body=request.body, headers=dict(request.headers)).json()

    def user(self, name: str, *statements: dict[str, Any]) -> "Caller":
        """A new user of this account, with a key and an inline policy."""
        self.iam.create_user(UserName=name)
        if statements:
            self.iam.put_user_policy(UserName=name, PolicyName="own", PolicyDocument=document(*statements))
        return Caller(self.nodes, self.iam.create_access_key(UserName=name)["AccessKey"])

    def role(self, name: str, trust: dict[str, Any], *statements: dict[str, Any]) -> str:
        """The ARN of a new role of this account."""
        trusting = document({"Effect": "Allow", "Action": "sts:*", **trust})
        arn = self.iam.create_role(RoleName=name, AssumeRolePolicyDocument=trusting)["Role"]["Arn"]
        self.iam.put_role_policy(RoleName=name, PolicyName="own", PolicyDocument=document(*statements))
        return str(arn)

    def assume(self, arn: str, **more: Any) -> "Caller":
        return Caller(self.nodes, self.sts.assume_role(RoleArn=arn, RoleSessionName="test", **more)["Credentials"])

    def bucket(self, *keys: str, **more: str) -> str:
        """The name of a new bucket with these objects."""
        name = unique_name("bucket-")
        self.s3.create_bucket(Bucket=name, **more)
        for key in keys:
            self.s3.put_object(Bucket=name, Key=key, Body=b"content")
        return name


@dataclass
class IamNodes(Nodes):
    """A cluster whose keys file has one root key."""

    preset: Preset = presets.IAM

    @cached_property
    def operator(self) -> Caller:
        return Caller(self, {"AccessKeyId": OPERATOR[0], "SecretAccessKey": OPERATOR[1]})

    def tenant(self, name: str = "") -> Caller:
        """A new tenant."""
        return Caller(self, self.operator.query("CreateTenant", TenantName=name or unique_name("t"))["AccessKey"])
