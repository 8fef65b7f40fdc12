"""IAM and STS over a node double, without sockets or signatures."""

import hashlib
from typing import Any

from impl.access.authorizer import decide
from impl.access.credentials import Credential, Credentials, Identity
from impl.access.iam.account import Account
from impl.access.names import iam_arn
from impl.access.policy_conditions import ConnectionProperties, RequestProperties
from impl.access.tests.policies import S3, Statement, document
from impl.api.iam.api import SERVICES
from impl.api.iam.call import IamCall
from impl.api.iam.wire import Parameters
from impl.api.tests.double import NodeDouble
from impl.base.environment import RealClock, RealRandom
from impl.config.apis import AccessSettings, S3Settings
from impl.server.tests.rig import services_over

OWNER = Identity("AKIAOWNER", "acme")
PROPERTIES = RequestProperties(0, "us-east-1", ConnectionProperties("192.0.2.1", True))
ISSUER = "https://issuer.example"


def arn(resource: str) -> str:
    return iam_arn(OWNER.name, resource)


def may(identity: Identity, path: str, action: str = "s3:GetObject") -> bool:
    return bool(decide(identity, action, S3 + path, PROPERTIES))


class Clock(RealClock):
    ahead_s = 0

    def now_ms(self) -> int:
        return super().now_ms() + self.ahead_s * 1000


class _Repeatable(RealRandom):
    """A random source whose token depends only on the IAM call, so that equal calls lead to equal states."""

    def __init__(self, call: object) -> None:
        self._call = call

    def token(self) -> str:
        return hashlib.sha256(repr(self._call).encode()).hexdigest()[:32]


class Iam:
    """The IAM and STS APIs of one node double, whose keys file has the identities `OWNER` and `others`."""

    def __init__(self, *others: Identity, node: NodeDouble | None = None) -> None:
        self.node, self.clock = node or NodeDouble(), Clock()
        keys = Credentials(Credential(one, "a-secret", f"{one.name}-token") for one in (OWNER, *others))
        access, s3 = AccessSettings(oidc_issuers=(ISSUER,)), S3Settings(simple_keys=True)
        self.services = services_over(self.node, keys, self.clock, access=access, s3=s3)
        self.directory, self.api = self.services.directory, self.services.iam

    async def call(self, caller: Identity, action: str, /, **given: str) -> Any:
        name, random = f"{SERVICES[action]}:{action}", _Repeatable((action, given))
        return await self.api.run(IamCall(name, caller, PROPERTIES, Parameters(given), Account(""), random, (ISSUER,)))

    async def identity(self, result: Any) -> Identity:
        """Return the identity of the access key or session credentials in the result of an IAM or STS call."""
        keys = result.get("AccessKey") or result["Credentials"]
        return (await self.directory.credential(keys["AccessKeyId"], keys.get("SessionToken", ""))).identity

    async def user(self, name: str, *statements: Statement, by: Identity = OWNER) -> Identity:
        await self.call(by, "CreateUser", UserName=name)
        await self.call(by, "PutUserPolicy", UserName=name, PolicyName="own", PolicyDocument=document(*statements))
        return await self.identity(await self.call(by, "CreateAccessKey", UserName=name))

    async def role(self, name: str, trusted: str, *statements: Statement) -> None:
        await self.call(OWNER, "CreateRole", RoleName=name, AssumeRolePolicyDocument=trusting(trusted))
        await self.call(OWNER, "PutRolePolicy", RoleName=name, PolicyName="own", PolicyDocument=document(*statements))

    async def assumed(self, caller: Identity, role: str, **more: str) -> Identity:
        about = {"RoleArn": arn(f"role/{role}"), "RoleSessionName": "test"}
        return await self.identity(await self.call(caller, "AssumeRole", **about, **more))

    async def vended(self, caller: Identity, policy: str | None, duration_s: int = 900) -> Identity:
        keys = await self.directory.vend(caller, policy, duration_s)
        return (await self.directory.credential(keys.access_key_id, keys.token)).identity


def trusting(principal: str) -> str:
    return document({"Effect": "Allow", "Principal": {"AWS": principal}, "Action": "sts:*"})
