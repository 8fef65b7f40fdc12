"""Real nodes with an operator's key, and boto3 clients of S3, IAM and STS for any caller."""

import itertools
import json
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

import botocore.config
import urllib3
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from impl.access.tests.policies import document
from integration.support.cluster import Nodes
from integration.support.s3_cluster import _session

OPERATOR = ("AKIAOPERATOR", "operator-secret-0123456789")
_numbers = itertools.count(1)


@dataclass
class Caller:
    """Credentials, as IAM or STS returns them. IAM and STS go to the first node, and S3 to the last."""

    nodes: Nodes
    keys: dict[str, Any]

    @property
    def credentials(self) -> Credentials:
        return Credentials(self.keys["AccessKeyId"], self.keys["SecretAccessKey"], self.keys.get("SessionToken"))

    def client(self, service: str, node: str, host: str = "127.0.0.1", **config: Any) -> Any:
        return _session().client(
            service,
            endpoint_url=f"http://{host}:{self.nodes.ports[node]}",
            aws_access_key_id=self.credentials.access_key,
            aws_secret_access_key=self.credentials.secret_key,
            aws_session_token=self.credentials.token,
            region_name="us-east-1",
            config=botocore.config.Config(retries={"total_max_attempts": 1}, **config),
        )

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
        name = f"bucket-{next(_numbers)}"
        self.s3.create_bucket(Bucket=name, **more)
        for key in keys:
            self.s3.put_object(Bucket=name, Key=key, Body=b"content")
        return name


@dataclass
class IamNodes(Nodes):
    """A cluster whose keys file has one root key. `more` are further sections of the configuration."""

    more: dict[str, object] = field(default_factory=dict)

    def sections(self) -> dict[str, object]:
        self.root.mkdir(parents=True, exist_ok=True)
        file, (key, secret) = self.root / "keys.yaml", OPERATOR
        if not file.exists():
            file.touch(0o600)
            file.write_text(
                json.dumps({"keys": [{"access_key_id": key, "secret": secret, "name": "ops", "root": True}]})
            )
        return {"s3": {"credentials_file": str(file), "simple_keys": True}, **self.more}

    @cached_property
    def operator(self) -> Caller:
        return Caller(self, {"AccessKeyId": OPERATOR[0], "SecretAccessKey": OPERATOR[1]})

    def tenant(self, name: str = "") -> Caller:
        """A new tenant."""
        return Caller(self, self.operator.query("CreateTenant", TenantName=name or f"t{next(_numbers)}")["AccessKey"])
