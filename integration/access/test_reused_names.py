"""Whatever is deleted and created again under its name inherits nothing, through any API.

Each case is a generator. It creates and populates something, and yields probes, which must all find it. Then it deletes
the thing and creates it again, and yields probes, of which none may find anything.
"""

import json
from base64 import urlsafe_b64decode
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any
from urllib.parse import urlencode

import grpc
import pytest

from impl.access.tests.policies import document
from integration.lakehouse.iceberg_rig import new
from integration.support import presets
from integration.support.cluster import BLOBS, Reply, running
from integration.support.grpc_client import OPTIONS, Client
from integration.support.logged import Logged
from integration.support.presets import token

pytestmark = pytest.mark.gate

Probes = Iterator[dict[str, bool]]
SHARING = "/_admin/v1/delta-sharing"
ALL = document({"Effect": "Allow", "Action": "*", "Resource": "*"})


@dataclass
class Caller:
    """A client with the credentials in `headers`."""

    nodes: Logged
    headers: dict[str, str]

    def ask(self, line: str, body: object = "", **headers: str) -> Reply:
        sent = (body if isinstance(body, str) else json.dumps(body)).encode()
        method, target = line.split()
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        return self.nodes.ask("n1", method, target, sent, self.headers | named)

    def ok(self, line: str, body: object = "", **headers: str) -> Reply:
        reply = self.ask(line, body, **headers)
        assert reply.status < 300, (line, reply)
        return reply

    def can(self, line: str, body: object = "", **headers: str) -> bool:
        reply = self.ask(line, body, **headers)
        assert reply.status < 500, (line, reply)
        return reply.status < 300

    def sees(self, line: str, **headers: str) -> bool:
        reply = self.ask(line, **headers)
        return reply.status < 300 and b"former" in reply.body

    def iam(self, action: str, **parameters: str) -> Any:
        return self.ok("POST /", urlencode({"Action": action, **parameters}), accept="application/json").json

    def can_iam(self, action: str, **parameters: str) -> bool:
        return self.can("POST /", urlencode({"Action": action, **parameters}))

    def using(self, result: Any) -> "Caller":
        keys = result.get("AccessKey") or result["Credentials"]
        session = {"x-amz-security-token": keys["SessionToken"]} if "SessionToken" in keys else {}
        pair = {"x-access-key": keys["AccessKeyId"], "x-secret-key": keys["SecretAccessKey"]}
        return Caller(self.nodes, pair | session)

    def tenant(self, name: str) -> "Caller":
        return self.using(self.iam("CreateTenant", TenantName=name))

    def reads_by_grpc(self, path: str) -> bool:
        with grpc.insecure_channel(f"127.0.0.1:{self.nodes.ports['n1']}", OPTIONS) as channel:
            try:
                return bool(Client(channel, self.headers).call("GetObject", path))
            except grpc.RpcError:
                return False


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Caller]:
    with running(nodes := Logged(tmp_path_factory.mktemp("names"), 1, more=presets.GRPC.sections)):
        yield Caller(nodes, {"authorization": f"Bearer {token('AKIAROOT')}"})


def granting(principal: str, action: str, **more: str) -> str:
    return document({"Effect": "Allow", "Principal": {"AWS": principal}, "Action": action, **more})


def reads(who: Caller, path: str) -> dict[str, bool]:
    return {"S3": who.can(f"GET /{path}"), "native": who.can(f"GET {BLOBS}/{path}"), "gRPC": who.reads_by_grpc(path)}


def blobs_of_root(root: Caller) -> Probes:
    root.ok(f"PUT {BLOBS}/backups/k", "former")
    yield {"blob": root.sees(f"GET {BLOBS}/backups/k")}
    (tenant := root.tenant("adopter")).ask("PUT /backups")
    yield reads(tenant, "backups/k")


def logged_blobs_of_root(root: Caller) -> Probes:
    root.ok(f"PUT {BLOBS}/other/k", "former")
    seq = root.nodes.status()["last"]
    yield {"blob": root.sees(f"GET {BLOBS}/other/k")}
    root.ok(f"DELETE {BLOBS}/other/k")
    (tenant := root.tenant("restorer")).ok("PUT /other")
    root.ask("POST /_admin/v1/buckets/other/restore", {"at": seq})
    yield reads(tenant, "other/k")


def bucket(name: str, root: Caller) -> Probes:
    first, second, catalog = root.tenant(f"{name}-1"), root.tenant(f"{name}-2"), f"/iceberg/v1/{name}"
    first.ok(f"PUT /{name}")
    first.ok(f"PUT /{name}?policy", granting(f"{name}-1", "s3:*", Resource=f"arn:aws:s3:::{name}*"))
    first.ok(f"POST /{name}/former?uploads")
    first.ok(f"POST {catalog}/namespaces", {"namespace": ["former"]})
    first.ok(f"PUT {catalog}/catalog/storage-key", {})
    first.ok(f"PUT {catalog}/catalog/role-binding", {"role": "CatalogAdmin", "principals": [f"{name}-1"]})
    for key in ("former", "former-2"):
        seq = first.ok(f"PUT /{name}/{key}", "former").headers.get("x-amberio-seq", "")
        first.ok(f"DELETE /{name}/{key}")
    root.ok(f"PUT /_admin/v1/buckets/{name}/quota", {"bytes_max": 1})

    def probes(owner: Caller) -> dict[str, bool]:
        deleted = f"GET {BLOBS}?prefix={name}/&include_deleted=true&limit=1"
        past = f"GET /{name}/former-2" if seq else f"GET /_/api/v1/archive/index?prefix={name}/"
        return {
            "quota": owner.ask(f"PUT /{name}/z", "large").status != 200,
            "tombstones": owner.sees(deleted),
            "cursor": b"former" in urlsafe_b64decode((owner.ok(deleted).json["next_cursor"] or "") + "=="),
            "read of a tombstone": owner.ask(f"GET {BLOBS}/{name}/former").status == 410,
            "delete of a tombstone": owner.can(f"DELETE {BLOBS}/{name}/former"),
            "log or origin": owner.sees(past, x_amberio_at_seq=seq),
            "uploads": owner.sees(f"GET /{name}?uploads"),
            "namespaces": owner.sees(f"GET {catalog}/namespaces"),
            "storage key": owner.ok(f"GET {catalog}/catalog/effective-policy").json["has-storage-key"],
            "policy": first.can(f"GET /{name}"),
            "role binding": first.can(f"GET {catalog}/namespaces"),
        }

    yield probes(first)
    first.ok(f"DELETE /{name}")
    second.ok(f"PUT /{name}")
    yield probes(second)


def write_id(root: Caller) -> Probes:
    put = partial(root.ok, f"PUT {BLOBS}/written/k", x_amberio_write_id="1")
    root.ok("PUT /written")
    put()
    yield {"replayed": put().status == 200}
    for line in ("DELETE /written/k", "DELETE /written", "PUT /written"):
        root.ok(line)
    yield {"replayed": put().status == 200}


def tenant(root: Caller) -> Probes:
    first = root.tenant("acme")
    yield {"key": first.can("GET /")}
    root.iam("DeleteTenant", TenantName="acme")
    yield {"key": first.can("GET /"), "name": root.can_iam("CreateTenant", TenantName="acme")}


def account_of_the_keys_file(root: Caller) -> Probes:
    """Probe that a new tenant cannot silently take a name that policies still grant rights to.

    Such grants are all that remains of an account that was removed from the keys file.
    """
    root.ok("PUT /granted")
    root.ok("PUT /granted?policy", granting("reader", "s3:*", Resource="arn:aws:s3:::granted/*"))
    root.iam("CreateRole", RoleName="granted", AssumeRolePolicyDocument=granting("trusted", "sts:AssumeRole"))
    root.iam("CreateRole", RoleName="early", AssumeRolePolicyDocument=granting("awaited", "sts:AssumeRole"))
    yield {
        "unused name": root.can_iam("CreateTenant", TenantName="unused"),
        "accepted grants": root.can_iam("CreateTenant", TenantName="awaited", AcceptGrants="true"),
    }
    yield {name: root.can_iam("CreateTenant", TenantName=name) for name in ("reader", "trusted")}


def principal(kind: str, root: Caller) -> Probes:
    name, named = f"of-{kind.lower()}", {f"{kind}Name": "same"}
    account = root.tenant(name)

    def create() -> tuple[str, Caller]:
        trust = {"AssumeRolePolicyDocument": granting(name, "sts:AssumeRole")} if kind == "Role" else {}
        arn = account.iam(f"Create{kind}", **named, **trust)[kind]["Arn"]
        account.iam(f"Put{kind}Policy", **named, PolicyName="all", PolicyDocument=ALL)
        if kind == "User":
            return arn, account.using(account.iam("CreateAccessKey", **named))
        return arn, account.using(account.iam("AssumeRole", RoleArn=arn, RoleSessionName="ss"))

    arn, first = create()
    for each in (name, f"{name}-policy", f"{name}-binding", f"{name}/k"):
        root.ok(f"PUT /{each}")
    root.ok(f"PUT /{name}?policy", granting(arn, "s3:GetObject", Resource=f"arn:aws:s3:::{name}/*"))
    root.ok(f"PUT /iceberg/v1/{name}-policy/catalog/policy", {"policy": granting(arn, "iceberg:*", Resource="*")})
    root.ok(f"PUT /iceberg/v1/{name}-binding/catalog/role-binding", {"role": "TableReader", "principals": [arn]})
    trust = granting(first.iam("GetCallerIdentity")["Arn"], "sts:AssumeRole")
    role = root.iam("CreateRole", RoleName=name, AssumeRolePolicyDocument=trust)["Role"]["Arn"]

    def probes(who: Caller) -> dict[str, bool]:
        return reads(who, f"{name}/k") | {
            "catalog policy": who.can(f"GET /iceberg/v1/{name}-policy/namespaces"),
            "role binding": who.can(f"GET /iceberg/v1/{name}-binding/namespaces"),
            "trust": who.can_iam("AssumeRole", RoleArn=role, RoleSessionName="ss"),
            "credentials": first.can("GET /"),
        }

    yield probes(first)
    if kind == "User":
        account.iam("DeleteAccessKey", **named, AccessKeyId=first.headers["x-access-key"])
    account.iam(f"Delete{kind}Policy", **named, PolicyName="all")
    account.iam(f"Delete{kind}", **named)
    assert not root.can_iam("UpdateAssumeRolePolicy", RoleName=name, PolicyDocument=trust)
    yield probes(create()[1])


def shared(name: str, root: Caller) -> Probes:
    """Probe a shared table before and after one resource is deleted and created again.

    `name` selects the resource: the namespace with its table, the table, the share or the recipient.
    """
    namespace, guest = f"/iceberg/v1/{name}/namespaces/db", root.tenant(f"guest-of-{name}")
    table = f"{namespace}/tables/t"
    root.ok(f"PUT /{name}")
    in_share = {"schema": "db", "name": "t", "source": f"{name}.db.t"}
    steps = [
        (namespace, namespace.removesuffix("/db"), {"namespace": ["db"]}),
        (table, f"{namespace}/tables", new("t", location=f"s3://{name}/t")),
        (f"{SHARING}/shares/{name}", f"{SHARING}/shares", {"name": name}),
        (f"{SHARING}/shares/{name}/schemas/db/tables/t", f"{SHARING}/shares/{name}/tables", in_share),
        (f"{SHARING}/recipients/{name}", f"{SHARING}/recipients", {"name": name, "shares": [name]}),
    ]
    *_, profile = (root.ok(f"POST {collection}", body).json for _, collection, body in steps)
    recipient = Caller(root.nodes, {"authorization": f"Bearer {profile['bearerToken']}"})
    probes = {"sharing": partial(recipient.can, f"GET /delta-sharing/v1/shares/{name}/schemas/db/tables/t/metadata")}
    if level := {"namespace": namespace, "table": table}.get(name):
        root.ok(f"PUT {level}/role-binding", {"role": "TableReader", "principals": [f"guest-of-{name}"]})
        probes["role binding"] = partial(guest.can, f"GET {table}/tags")
    yield {what: probe() for what, probe in probes.items()}
    replaced = {"namespace": steps[:2], "table": steps[1:2], "share": steps[2:4], "recipient": steps[4:]}[name]
    for url, _, _ in reversed(replaced):
        root.ok(f"DELETE {url}")
    for _, collection, body in replaced:
        root.ok(f"POST {collection}", body)
    yield {what: probe() for what, probe in probes.items()}


def volume(root: Caller) -> Probes:
    url = "/_admin/v1/volumes/disk"
    root.ok(f"PUT {url}", {"size_bytes": 4096})
    root.ok(f"POST {url}", {"hosts": ["chap:former"]})
    yield {"hosts": root.sees(f"GET {url}")}
    root.ok(f"DELETE {url}")
    root.ok(f"PUT {url}", {"size_bytes": 4096})
    yield {"hosts": root.sees(f"GET {url}")}


CASES: dict[str, Callable[[Caller], Probes]] = {
    "blobs of root": blobs_of_root,
    "logged blobs of root": logged_blobs_of_root,
    "bucket": partial(bucket, "plain"),
    "logged bucket": partial(bucket, "logged"),
    "write id": write_id,
    "tenant": tenant,
    "account of the keys file": account_of_the_keys_file,
    "user": partial(principal, "User"),
    "role": partial(principal, "Role"),
    **{name: partial(shared, name) for name in ("namespace", "table", "share", "recipient")},
    "volume": volume,
}


@pytest.mark.parametrize("case", CASES)
def test_a_reused_name_inherits_nothing(case: str, root: Caller) -> None:
    before, after = CASES[case](root)
    assert [probe for probe, finds in before.items() if not finds] == [], "these probes cannot show anything"
    assert [probe for probe, finds in after.items() if finds] == []
