"""Incidents for the promises of lifecycle rules and IAM that generated sequences test too rarely."""

import asyncio
import json
from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import urlencode

from tracegen.amberio.cluster.client.sender import key_of, plain_headers
from tracegen.amberio.cluster.scripting import xml
from tracegen.amberio.model.principals import account_id
from tracegen.amberio.model.steps import ACCOUNTS
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.targets.incidents.site import A_WHILE_S, Incident, IncidentSite
from tracegen.clients.signatures import AccessKey

AS_HOST, AS_GUEST = (plain_headers(key_of(account)) for account in ACCOUNTS)
_ASSUME: Final = {"Effect": "Allow", "Action": "sts:AssumeRole"}
_POLICY: Final = json.dumps({"Statement": _ASSUME | {"Resource": "*"}})


async def write_races_with_expiry(site: IncidentSite) -> None:
    """A lifecycle rule spares an object that was just overwritten with the same bytes and no longer matches it."""
    await site.operator.reconfigure({"s3": {"rules": {"lifecycle_every_s": 0.01}}}, "n1")
    rule = xml(Status="Enabled", Filter=xml(Tag=xml(Key="a", Value="b")), Expiration=xml(Date="2020-01-01T00:00:00Z"))
    await site.client.create("bucket", lifecycle=xml(LifecycleConfiguration=xml(Rule=rule)))
    site.bodies["bucket/a"] = b"same"
    for _ in range(100):
        await site.client.must(200, "PUT", "/bucket/a", b"same", x_amz_tagging="a=b")
        await site.client.must(200, "PUT", "/bucket/a", b"same")
        await asyncio.sleep(site.rng.uniform(0, 0.02))
        await site.read("bucket/a")


async def role_of_a_guest_is_deleted(site: IncidentSite) -> None:
    """Deleting a role ends its sessions, even if the user who assumed it belongs to another, unchanged account."""
    user = (await _call(site, AS_GUEST, "CreateUser", UserName="a"))["User"]
    await _call(site, AS_GUEST, "PutUserPolicy", UserName="a", PolicyName="a", PolicyDocument=_POLICY)
    key = _headers((await _call(site, AS_GUEST, "CreateAccessKey", UserName="a"))["AccessKey"])
    trust = json.dumps({"Statement": {**_ASSUME, "Principal": {"AWS": user["Arn"]}}})
    role = (await _call(site, AS_HOST, "CreateRole", RoleName="a", AssumeRolePolicyDocument=trust))["Role"]
    session = _headers((await _call(site, key, "AssumeRole", RoleArn=role["Arn"], RoleSessionName="ab"))["Credentials"])
    await _call(site, session, "GetCallerIdentity")
    await _call(site, AS_HOST, "DeleteRole", RoleName="a")
    await _call(site, session, "GetCallerIdentity", 403)


async def account_is_large(site: IncidentSite) -> None:
    """An IAM account whose record is large enough to be stored in parts survives garbage collection."""
    for name in "abcde":
        await _call(site, AS_HOST, "CreatePolicy", PolicyName=name, PolicyDocument=_POLICY.ljust(20_000))
    await asyncio.sleep(A_WHILE_S)
    await site.operator.restart("n1")
    await _call(site, AS_HOST, "ListPolicies")


async def prefix_is_feigned(site: IncidentSite) -> None:
    """A client that may list only `a/` gets 403 for a missing key elsewhere, even if its GET has `?prefix=a/x`."""
    guest = {"Effect": "Allow", "Principal": {"AWS": account_id(ACCOUNTS[1])}}
    reads = guest | {"Action": "s3:GetObject", "Resource": "arn:aws:s3:::bucket/*"}
    lists = guest | {"Action": "s3:ListBucket", "Resource": "arn:aws:s3:::bucket"}
    policy = json.dumps({"Statement": [reads, lists | {"Condition": {"StringLike": {"s3:prefix": "a/*"}}}]})
    await site.operator.reconfigure({"s3": {"anonymous": False}}, "n1")
    await site.client.must(200, "PUT", "/bucket", **AS_HOST)
    await site.client.must(204, "PUT", "/bucket?policy", policy.encode(), **AS_HOST)
    await site.client.must(404, "GET", "/bucket/a/x", **AS_GUEST)
    await site.client.must(403, "GET", "/bucket/x?prefix=a%2Fx", **AS_GUEST)


async def _call(site: IncidentSite, caller: Mapping[str, str], action: str, status: int = 200, /, **given: str) -> Any:
    form = urlencode({"Action": action, **given}).encode()
    return json.loads((await site.client.must(status, "POST", "/", form, accept="application/json", **caller)).body)


def _headers(key: Mapping[str, str]) -> dict[str, str]:
    return plain_headers(AccessKey(key["AccessKeyId"], key["SecretAccessKey"], key.get("SessionToken")))


ONE: Final = ClusterShape(1, 1, 1, slots=1, parts_grace_s=2.0)
INCIDENTS: Final = {
    "write-races-with-expiry": Incident(write_races_with_expiry, ONE),
    "role-of-a-guest-is-deleted": Incident(role_of_a_guest_is_deleted, ONE),
    "prefix-is-feigned": Incident(prefix_is_feigned, ONE),
    "account-is-large": Incident(account_is_large, ONE),
}
