"""AssumeRoleWithWebIdentity on a real node, with an OpenID Connect issuer on this machine."""

import json
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler
from typing import Any

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa

from impl.access.tests.policies import S3, allow, deny
from integration.support.cluster import running
from integration.support.iam_cluster import Caller, IamNodes
from integration.support.s3_fixtures import outcome

pytestmark = pytest.mark.gate
INVALID = "InvalidIdentityToken"
TAGS, SOURCE = "https://aws.amazon.com/tags", "https://aws.amazon.com/source_identity"
NESTED: dict[str, Any] = {TAGS: {"principal_tags": {"kind": ["guest"]}, "transitive_tag_keys": ["kind"]}}
FLAT: dict[str, Any] = {f"{TAGS}/principal_tags/kind": "guest", f"{TAGS}/transitive_tag_keys": ["kind"]}


@dataclass
class Issuer:
    url: str
    key: rsa.RSAPrivateKey
    nodes: IamNodes

    def trusted_by(self, owner: Caller, url: str) -> tuple[str, str]:
        """Create an OIDC provider and a role that trusts its group `staff`, and return both ARNs."""
        arn = owner.iam.create_open_id_connect_provider(Url=url, ClientIDList=["app"])["OpenIDConnectProviderArn"]
        name = url.removeprefix("http://")
        trust = {
            "Principal": {"Federated": arn},
            "Condition": {"ForAnyValue:StringEquals": {f"{name}:groups": "staff"}},
        }
        return arn, owner.role("web", trust, allow("s3:*", f"{S3}*/${{{name}:sub}}/*"))

    def sign_in(self, role: str, key: Any = None, algorithm: str = "RS256", kid: str = "1", **changed: Any) -> Caller:
        claims = {"iss": self.url, "sub": "ann", "aud": "app", "exp": time.time() + 600, "groups": ["all", "staff"]}
        claims = {name: value for name, value in (claims | changed).items() if value is not None}
        token = jwt.encode(claims, self.key if key is None else key, algorithm, {"kid": kid})
        assume = self.nodes.operator.sts.assume_role_with_web_identity  # which boto3 does not sign
        return Caller(self.nodes, assume(RoleArn=role, RoleSessionName="ann", WebIdentityToken=token)["Credentials"])


@pytest.fixture(scope="module")
def issuer(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Issuer]:
    site, key = tmp_path_factory.mktemp("issuer"), rsa.generate_private_key(65537, 2048)
    with HTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=site)) as server:
        url, known = f"http://127.0.0.1:{server.server_port}/realm", site / "realm/.well-known"
        known.mkdir(parents=True)
        (known / "openid-configuration").write_text(json.dumps({"issuer": url, "jwks_uri": f"{url}/.well-known/keys"}))
        public = jwt.algorithms.RSAAlgorithm.to_jwk(key.public_key(), as_dict=True)
        (known / "keys").write_text(json.dumps({"keys": [{**public, "kid": "1"}]}))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        nodes = IamNodes(tmp_path_factory.mktemp("web"), 1, more={"access": {"oidc_issuers": [url, f"{url}-gone"]}})
        with running(nodes):
            yield Issuer(url, key, nodes)
        server.shutdown()


def test_a_token_gives_its_subject_the_role_until_the_provider_is_deleted(issuer: Issuer) -> None:
    owner = issuer.nodes.tenant()
    provider, role = issuer.trusted_by(owner, issuer.url)
    put = partial(outcome, issuer.sign_in(role, SUB="bob").s3.put_object, Bucket=owner.bucket())
    assert (put(Key="ann/k"), put(Key="bob/k")) == ("ok", "AccessDenied")
    owner.iam.delete_open_id_connect_provider(OpenIDConnectProviderArn=provider)
    assert (put(Key="ann/k"), outcome(issuer.sign_in, role=role)) == ("InvalidToken", INVALID)


def test_an_invalid_expired_or_untrusted_token_is_refused(issuer: Issuer) -> None:
    _, role = issuer.trusted_by(issuer.nodes.tenant(), issuer.url)
    cases: list[tuple[dict[str, Any], str]] = [
        ({}, "ok"),
        ({"key": rsa.generate_private_key(65537, 2048)}, INVALID),
        ({"key": "", "algorithm": "none"}, INVALID),
        ({"key": "k" * 32, "algorithm": "HS256"}, INVALID),
        ({"kid": "2"}, INVALID),
        ({"aud": "another-app"}, INVALID),
        ({"aud": None}, INVALID),
        ({"iss": "https://elsewhere.example"}, INVALID),
        ({"exp": None}, INVALID),
        ({"nbf": time.time() + 3600}, INVALID),
        ({"exp": time.time() - 3600}, "ExpiredTokenException"),
        ({"groups": ["all"]}, "AccessDenied"),
        ({TAGS: "kind=guest"}, INVALID),
        ({TAGS: {"principal_tags": {"kind": ["guest", "staff"]}}}, INVALID),
        ({TAGS: {"principal_tags": {"kind": ["*"]}}}, INVALID),
        ({f"{TAGS}/principal_tag/kind": "guest"}, INVALID),
        (NESTED | FLAT, INVALID),
        ({SOURCE: 7}, INVALID),
    ]
    for change, expected in cases:
        assert outcome(issuer.sign_in, role=role, **change) == expected, change


def test_a_role_admits_no_token_unless_its_trust_policy_names_the_subject(issuer: Issuer) -> None:
    owner = issuer.nodes.tenant()
    provider, _ = issuer.trusted_by(owner, issuer.url)
    assert outcome(owner.role, name="all", trust={"Principal": {"Federated": provider}}) == "MalformedPolicyDocument"
    assert outcome(issuer.sign_in, role=owner.role("anyone", {"Principal": "*"}, allow("*"))) == "AccessDenied"


def test_an_issuer_must_be_listed_by_the_operator_and_must_answer(issuer: Issuer) -> None:
    owner, gone = issuer.nodes.tenant(), f"{issuer.url}-gone"
    assert outcome(issuer.trusted_by, owner=owner, url="https://169.254.169.254") == "InvalidInput"
    assert outcome(issuer.sign_in, role=issuer.trusted_by(owner, gone)[1], iss=gone) == "IDPCommunicationError"


@pytest.mark.deep
@pytest.mark.parametrize(
    "claims, key",
    [(NESTED, "aws:PrincipalTag/kind"), (FLAT, "aws:PrincipalTag/kind"), ({SOURCE: "guest"}, "aws:SourceIdentity")],
)
def test_the_tags_and_the_source_in_a_token_need_trust_and_bind_all_its_sessions(
    issuer: Issuer, claims: dict[str, Any], key: str
) -> None:
    owner = issuer.nodes.tenant()
    provider, _ = issuer.trusted_by(owner, issuer.url)
    is_ann = {"StringEquals": {f"{issuer.url.removeprefix('http://')}:sub": "ann"}}
    trust = {"Principal": {"Federated": provider}, "Condition": is_ann}
    no_guests = deny("s3:*", Condition={"StringEquals": {key: "guest"}})
    first = owner.role(
        "first", trust, allow("*", Condition={"ArnLike": {"aws:FederatedProvider": provider}}), no_guests
    )
    second = owner.role("second", {"Principal": {"AWS": first}}, allow("*"), no_guests)
    strict = owner.role("strict", trust | {"Action": "sts:AssumeRoleWithWebIdentity"}, allow("*"))
    for given, expected in (({}, "ok"), (claims, "AccessDenied")):
        session = issuer.sign_in(first, **given)
        assert [outcome(each.s3.list_buckets) for each in (session, session.assume(second))] == [expected] * 2
        assert outcome(issuer.sign_in, role=strict, **given) == expected
