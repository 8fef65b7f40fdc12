"""Bucket policies, compared with an evaluator written straight from AWS's manual, and by examples of what must be
denied.
"""

import json
from ipaddress import ip_address, ip_network
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.access.evaluator import Protection, evaluate
from impl.access.names import resource_of
from impl.access.policy import AccessRequest, Decision, or_deny_all, parse
from impl.access.policy.patterns import matches
from impl.access.principal import NOBODY
from impl.base.s3_errors import InvalidRequest, MalformedPolicy

Json = dict[str, Any]


def naive_matches(pattern: str, text: str) -> bool:
    if not pattern:
        return not text
    if pattern[0] == "*":
        return naive_matches(pattern[1:], text) or bool(text and naive_matches(pattern, text[1:]))
    return bool(text) and pattern[0] in ("?", text[0]) and naive_matches(pattern[1:], text[1:])


def listed(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def naive_condition(name: str, key: str, wanted: list[Any], values: dict[str, Any]) -> bool:
    texts = [str(one).lower() if isinstance(one, bool) else str(one) for one in wanted]
    value = values.get(key.lower())
    if name == "Null":
        return (value is None) in [text == "true" for text in texts]
    if value is None:
        return "Not" in name or name.endswith("IfExists")
    match name.removesuffix("IfExists"):
        case "StringEquals":
            return value in texts
        case "StringNotEquals":
            return value not in texts
        case "StringLike":
            return any(naive_matches(text, value) for text in texts)
        case "StringNotLike":
            return not any(naive_matches(text, value) for text in texts)
        case "IpAddress":
            return any(ip_address(value) in ip_network(text) for text in texts)
        case "NotIpAddress":
            return not any(ip_address(value) in ip_network(text) for text in texts)
        case "Bool":
            return value in texts
        case "NumericLessThan":
            return any(float(value) < float(text) for text in texts)
        case "NumericGreaterThanEquals":
            return any(float(value) >= float(text) for text in texts)
        case _:
            raise AssertionError(name)


def naive_applies(statement: Json, request: AccessRequest) -> bool:
    who = statement["Principal"]
    names = listed(who["AWS"]) if isinstance(who, dict) else [who]
    if "*" not in names and not any(name in request.names for name in names):
        return False
    patterns = listed(statement.get("Action") or statement["NotAction"])
    is_named = any(naive_matches(pattern.lower(), request.action.lower()) for pattern in patterns)
    if is_named != ("Action" in statement):
        return False
    patterns = listed(statement.get("Resource") or statement["NotResource"])
    if any(naive_matches(pattern, request.resource) for pattern in patterns) != ("Resource" in statement):
        return False
    return all(
        naive_condition(name, key, listed(wanted), dict(request.context))
        for name, keys in statement.get("Condition", {}).items()
        for key, wanted in keys.items()
    )


def naive_decide(document: Json, request: AccessRequest) -> Decision:
    effects = [one["Effect"] for one in listed(document["Statement"]) if naive_applies(one, request)]
    if "Deny" in effects:
        return Decision.DENY
    return Decision.ALLOW if effects else Decision.SILENT


def one_or_some(values: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    return values | st.lists(values, min_size=1, max_size=3)


NAMES = st.sampled_from(["*", "alice", "bob"])
ACTIONS = st.sampled_from(["s3:*", "*", "s3:GetObject", "s3:Get*", "s3:ListBucket", "s3:Put?bject", "S3:getobject*"])
RESOURCES = st.sampled_from(["b", "b/*", "b/a*", "b*", "b/?", "b/a/[x]", "*", "b/*/x"]).map("arn:aws:s3:::{}".format)
ADDRESSES = st.sampled_from(["10.0.0.0/8", "10.1.2.3", "2001:db8::/32"])
PATTERNS = st.sampled_from(["a", "a*", "*", "", "?", "b/"])
CONDITIONS = st.one_of(
    st.tuples(st.sampled_from(["StringEquals", "StringNotEquals", "StringLike", "StringNotLike"]), PATTERNS).map(
        lambda pair: {pair[0]: {"aws:Referer": pair[1]}}
    ),
    st.tuples(st.sampled_from(["IpAddress", "NotIpAddress"]), one_or_some(ADDRESSES)).map(
        lambda pair: {pair[0]: {"aws:SourceIp": pair[1]}}
    ),
    st.tuples(st.sampled_from(["NumericLessThan", "NumericGreaterThanEqualsIfExists"]), st.integers(0, 20)).map(
        lambda pair: {pair[0]: {"aws:EpochTime": pair[1]}}
    ),
    st.sampled_from([True, False, "true", "false"]).map(lambda value: {"Bool": {"aws:SecureTransport": value}}),
    st.sampled_from([True, False]).map(lambda value: {"Null": {"aws:Referer": value}}),
    st.just({"StringEqualsIfExists": {"aws:Referer": ["a", ""]}, "StringLike": {"aws:UserAgent": "curl/*"}}),
    st.just({}),
)


@st.composite
def statements(draw: st.DrawFn) -> Json:
    who = draw(st.just("*") | one_or_some(NAMES).map(lambda names: {"AWS": names}))
    return {
        "Effect": draw(st.sampled_from(["Allow", "Deny"])),
        "Principal": who,
        draw(st.sampled_from(["Action", "Action", "NotAction"])): draw(one_or_some(ACTIONS)),
        draw(st.sampled_from(["Resource", "Resource", "NotResource"])): draw(one_or_some(RESOURCES)),
        "Condition": draw(CONDITIONS),
    }


POLICIES = st.lists(statements(), min_size=1, max_size=4).map(lambda some: {"Version": "2012-10-17", "Statement": some})
CONTEXTS = st.fixed_dictionaries(
    {
        "aws:sourceip": st.sampled_from(["10.1.2.3", "10.9.9.9", "192.0.2.1", "2001:db8::1"]),
        "aws:securetransport": st.sampled_from(["true", "false"]),
    },
    optional={
        "aws:referer": st.sampled_from(["a", "ab", "", "b/"]),
        "aws:epochtime": st.sampled_from(["0", "5", "20"]),
        "aws:useragent": st.sampled_from(["curl/8", "wget"]),
    },
)
ASKS = st.builds(
    AccessRequest,
    action=st.sampled_from(["s3:GetObject", "s3:GetObjectVersion", "s3:PutObject", "s3:ListBucket", "s3:DeleteBucket"]),
    resource=st.sampled_from([None, "a", "ab", "a/[x]", "a/x", "c"]).map(lambda key: resource_of("b", key)),
    names=st.sampled_from([frozenset[str](), frozenset({"alice"}), frozenset({"bob", "AKIDBOB"}), frozenset({"eve"})]),
    context=CONTEXTS,
)


def policy_of(document: Json) -> Any:
    return parse(json.dumps(document).encode(), "b")


@given(POLICIES, st.lists(ASKS, min_size=1, max_size=5))
def test_a_policy_decides_as_the_manual_reads(document: Json, some: list[AccessRequest]) -> None:
    try:
        policy = policy_of(document)
    except MalformedPolicy as refused:
        assert "does not apply to any resource" in str(refused)
        return
    for request in some:
        assert policy.decide(request) is naive_decide(document, request)


@given(st.text("ab*?[]!-\n", max_size=8), st.text("ab[]!-\n", max_size=8))
def test_patterns_match_like_the_recursive_definition(pattern: str, text: str) -> None:
    assert matches(pattern, text) == naive_matches(pattern, text)


@given(st.text("ab*?", max_size=12), st.text("ab", max_size=12))
def test_patterns_of_many_wildcards_match_like_the_recursive_definition(pattern: str, text: str) -> None:
    assert matches(pattern, text) == naive_matches(pattern, text)


@pytest.mark.parametrize("pattern", ["*a" * 1000 + "b", "*" + "?a" * 1000 + "b", "*" + "a" * 2000 + "b*?"])
def test_pattern_matching_does_not_backtrack(pattern: str) -> None:
    """A matcher that backtracks would take minutes for these patterns."""
    assert not any(matches(pattern, "a" * length) for length in range(4000, 4100))


@pytest.mark.parametrize("operator", ["StringLike", "StringEqualsIgnoreCase"])
def test_a_value_that_is_too_long_to_match_fails_the_request_for_allow_and_deny(operator: str) -> None:
    agents = {"Condition": {operator: {"aws:UserAgent": "*bot*"}}}
    long = {"aws:useragent": "x" * 5000}
    for effect in ("Allow", "Deny"):
        with pytest.raises(InvalidRequest, match="5000 characters"):
            policy_of({"Statement": statement(Effect=effect, **agents)}).decide(
                AccessRequest("s3:GetObject", resource_of("b", "k"), frozenset(), long)
            )


@pytest.mark.parametrize(
    "members",
    [
        {"Resource": ["arn:aws:s3:::b/*" + "a" * 512 + "*"] * 2},
        {"Resource": None, "NotResource": "arn:aws:s3:::b/?" + "a" * 1009},
        {"Action": ["s3:?etObject"] * 86},
        {"Condition": {"StringNotLikeIfExists": {"aws:UserAgent": ["*bot*"] * 257}}},
        {"Condition": {"ArnEquals": {"aws:Referer": "*" + "?" * 1024}}},
    ],
)
def test_a_policy_whose_wildcard_patterns_are_too_costly_is_refused(members: Json) -> None:
    """The cost of matching must be bounded, because any client's request, and each key in it, is matched."""
    document = document_of(statement(**members))
    with pytest.raises(MalformedPolicy, match="up to 1024 are allowed"):
        parse(document, "b")
    many = [f"arn:aws:s3:::b/{number}/*.jpg" for number in range(500)]
    like = {"StringLike": {"aws:UserAgent": ["*bot*"] * 250}, "StringEquals": {"aws:Referer": "http://a/?" * 200}}
    assert parse(document_of(statement(Resource=many, Condition=like)), "b")


@pytest.mark.parametrize("pattern", ["photos/public/*", "/photos/public/*"])
def test_a_copys_source_is_compared_as_bucket_and_key_however_it_was_spelt(pattern: str) -> None:
    like = {"StringLike": {"s3:x-amz-copy-source": pattern}}
    policy = parse(document_of(statement(Action="s3:PutObject", Condition=like)), "b")

    def decided(source: str | None) -> Decision:
        known = {} if source is None else {"s3:x-amz-copy-source": source}
        return policy.decide(AccessRequest("s3:PutObject", resource_of("b", "k"), frozenset(), known))

    assert [decided(source) for source in ("photos/public/a", "photos/a", None)] == [
        Decision.ALLOW, Decision.SILENT, Decision.SILENT
    ]  # fmt: skip


def statement(**members: Any) -> Json:
    plain = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::b/*"}
    return {name: value for name, value in (plain | members).items() if value is not None}


def document_of(*some: Json, **members: Any) -> bytes:
    return json.dumps({"Version": "2012-10-17", "Statement": list(some)} | members).encode()


def request(action: str = "s3:GetObject", key: str | None = "k", *names: str, **context: str) -> AccessRequest:
    return AccessRequest(
        action, resource_of("b", key), frozenset(names), {key.replace("_", ":"): v for key, v in context.items()}
    )


def allowed(document: bytes, request: AccessRequest, is_owner: bool = False, acl: Decision = Decision.SILENT) -> bool:
    return bool(evaluate(NOBODY, request, Protection(is_owner, parse(document, "b"), acl)))


PUBLIC = document_of(statement())


def test_an_explicit_deny_overrides_an_allow_ownership_and_the_acl() -> None:
    both = document_of(statement(), statement(Effect="Deny"))
    assert not allowed(both, request())
    assert not allowed(both, request(), is_owner=True)
    assert not allowed(both, request(), acl=Decision.ALLOW)


def test_not_principal_means_everyone_else() -> None:
    document = document_of(statement(Effect="Deny", Principal=None, NotPrincipal={"AWS": "alice"}), statement())
    assert allowed(document, request("s3:GetObject", "k", "alice"))
    assert not allowed(document, request("s3:GetObject", "k", "bob"))
    assert not allowed(document, request())


def test_a_policy_for_objects_does_not_apply_to_the_bucket_or_its_siblings() -> None:
    assert parse(PUBLIC, "b").decide(request()) is Decision.ALLOW
    assert parse(PUBLIC, "b").decide(request("s3:GetObject", None)) is Decision.SILENT
    sibling = AccessRequest("s3:GetObject", resource_of("bb", "k"), frozenset(), {})
    assert parse(PUBLIC, "b").decide(sibling) is Decision.SILENT


@pytest.mark.parametrize(
    "name, key, wanted, value, holds",
    [
        ("IpAddress", "aws:SourceIp", "192.0.2.0/24", "::ffff:192.0.2.7", True),
        ("IpAddress", "aws:sourceip", "192.0.2.7/24", "192.0.2.1", True),
        ("IpAddress", "aws:SourceIp", "192.0.2.0/24", "not an address", False),
        ("NotIpAddress", "aws:SourceIp", "192.0.2.0/24", "not an address", True),
        ("NotIpAddress", "aws:SourceIp", ["10.0.0.0/8", "192.0.2.0/24"], "192.0.2.7", False),
        ("Bool", "aws:SecureTransport", "false", "false", True),
        ("Bool", "aws:SecureTransport", "True", "true", True),
        ("StringEquals", "aws:SecureTransport", True, "true", True),
        ("BoolIfExists", "aws:SecureTransport", "false", None, True),
        ("Bool", "aws:SecureTransport", "false", None, False),
        ("StringEquals", "aws:Referer", "http://a/", None, False),
        ("StringNotEquals", "aws:Referer", "http://a/", None, True),
        ("StringNotLike", "aws:Referer", "http://a/*", None, True),
        ("StringEqualsIgnoreCase", "aws:UserAgent", "CURL", "curl", True),
        ("StringNotEqualsIgnoreCase", "aws:UserAgent", "CURL", "curl", False),
        ("StringLike", "aws:Referer", "http://*.a/*", "http://x.a/y", True),
        ("NumericLessThanEquals", "s3:max-keys", 10, "10", True),
        ("NumericLessThanEquals", "s3:max-keys", "10", "9.5", True),
        ("NumericEquals", "s3:max-keys", "10", "ten", False),
        ("NumericNotEquals", "s3:max-keys", "10", "11", True),
        ("NumericGreaterThan", "s3:max-keys", "10", None, False),
        ("DateLessThan", "aws:CurrentTime", "2026-01-01T00:00:00Z", "2025-12-31T23:59:59+00:00", True),
        ("DateLessThan", "aws:CurrentTime", "2026-01-01", "2026-01-01T00:00:00+00:00", False),
        ("DateGreaterThanEquals", "aws:EpochTime", "1767225600", "1767225600", True),
        ("DateNotEquals", "aws:EpochTime", "1767225600", "1767225601", True),
        ("ArnLike", "aws:SourceArn", "arn:*", "arn:a", True),
        ("ArnNotEquals", "aws:SourceArn", "arn:a", "arn:a", False),
        ("Null", "s3:prefix", "true", None, True),
        ("Null", "s3:prefix", "false", None, False),
    ],
)
def test_each_condition_operator_gives_the_expected_result(
    name: str, key: str, wanted: Any, value: str | None, holds: bool
) -> None:
    document = document_of(statement(Action="s3:*", Condition={name: {key: wanted}}))
    context = {key.lower(): value} if value is not None else {}
    assert allowed(document, AccessRequest("s3:GetObject", resource_of("b", "k"), frozenset(), context)) is holds


def test_all_conditions_must_hold_and_one_value_of_each() -> None:
    both = {"StringEquals": {"s3:prefix": ["a", "b"], "s3:delimiter": "/"}}
    document = document_of(statement(Action="s3:ListBucket", Resource="arn:aws:s3:::b", Condition=both))
    assert allowed(document, request("s3:ListBucket", None, s3_prefix="b", s3_delimiter="/"))
    assert not allowed(document, request("s3:ListBucket", None, s3_prefix="c", s3_delimiter="/"))
    assert not allowed(document, request("s3:ListBucket", None, s3_prefix="a"))


@pytest.mark.parametrize(
    "document",
    [
        b"",
        b"[]",
        b"{",
        b"\xff",
        b"[" * 20_000,
        document_of(statement(Action="s3:*", Condition={"StringEquals": {"s3:prefix": float("nan")}})),
        document_of(),
        document_of(statement(), Version="2020-01-01"),
        document_of(statement(), Comment="x"),
        document_of(statement(Effect="allow")),
        document_of(statement(Efect="Deny")),
        document_of(statement(Principal=None)),
        document_of(statement(NotPrincipal="*")),
        document_of(statement(Principal=None, NotPrincipal={"AWS": "alice"})),
        document_of(statement(Action="s3:" + "*" * 200)),
        document_of(statement(Principal="alice")),
        document_of(statement(Principal={"AWS": []})),
        document_of(statement(Principal={"AWS": "arn:*"})),
        document_of(statement(Principal={"AWS": ""})),
        document_of(statement(Principal={"Service": "logging"})),
        document_of(statement(Principal={})),
        document_of(statement(Action=None)),
        document_of(statement(Action=[])),
        document_of(statement(Action="s3:GetObjct")),
        document_of(statement(Action="s3:Frob*")),
        document_of(statement(Action="ec2:RunInstances")),
        document_of(statement(Action="s3:ListBucket")),
        document_of(statement(Resource="arn:aws:s3:::b")),
        document_of(statement(Resource="arn:aws:s3:::c/*")),
        document_of(statement(Resource="arn:aws:s3:::bb/*")),
        document_of(statement(Resource="b/*")),
        document_of(statement(Resource="*")),
        document_of(statement(Resource="arn:aws:s3:::b/" + "k" * 2048)),
        document_of(statement(Resource=None)),
        document_of(statement(Resource="arn:aws:s3:::b/${aws:usrname}/*")),
        document_of(statement(Resource="arn:aws:s3:::b/${aws:username/*")),
        document_of(statement(Action="s3:*", Condition={"StringIs": {"s3:prefix": "a"}})),
        document_of(statement(Action="s3:*", Condition={"ForSomeValues:StringEquals": {"s3:prefix": "a"}})),
        document_of(statement(Condition={"StringEquals": {"s3:x-amz-unknown": "a"}})),
        document_of(statement(Action="s3:*", Condition={"StringEquals": {"s3:prefix": []}})),
        document_of(statement(Action="s3:*", Condition={"StringEquals": {"s3:prefix": None}})),
        document_of(statement(Condition={"IpAddress": {"aws:SourceIp": "192.0.2.300"}})),
        document_of(statement(Action="s3:*", Condition={"NumericEquals": {"s3:max-keys": "many"}})),
        document_of(statement(Condition={"DateLessThan": {"aws:CurrentTime": "soon"}})),
        document_of(statement(Condition={"Bool": {"aws:SecureTransport": "yes"}})),
        document_of(statement(Action="s3:*", Condition={"Null": {"s3:prefix": "maybe"}})),
        document_of(statement(Sid="s" * 20_480)),
        PUBLIC.replace(b'"Effect": "Allow"', b'"Effect": "Deny", "Effect": "Allow"'),
    ],
)
def test_a_policy_that_cannot_be_enforced_exactly_is_refused(document: bytes) -> None:
    with pytest.raises(MalformedPolicy):
        parse(document, "b")


def test_variables_are_literal_text_in_a_policy_of_version_2008() -> None:
    document = document_of(statement(Resource="arn:aws:s3:::b/${a}"), Version="2008-10-17")
    assert parse(document, "b").decide(request("s3:GetObject", "${a}")) is Decision.ALLOW


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.sampled_from(["*", "Allow", "s3:*", "arn:aws:s3:::b/*", ""]),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(st.sampled_from(["Statement", "Effect", "Principal", "AWS", "Action", "Resource"]), inner)
    ),
    max_leaves=12,
)


@given(
    JSON
    | st.builds(
        lambda one: {"Statement": statement(**one)},
        st.dictionaries(st.sampled_from(["Effect", "Principal", "Action", "Resource", "Condition"]), JSON, max_size=2),
    )
)
def test_arbitrary_json_is_parsed_as_a_policy_or_refused_as_malformed(document: Any) -> None:
    try:
        parse(json.dumps(document).encode(), "b")
    except MalformedPolicy as refused:
        assert refused.status == 400


@pytest.mark.parametrize(
    ("statement", "public"),
    [
        ({}, True),
        ({"Principal": {"AWS": ["alice", "*"]}}, True),
        ({"Principal": {"AWS": ["alice"]}}, False),
        ({"Effect": "Deny"}, False),
        ({"Condition": {"IpAddress": {"aws:SourceIp": ["10.0.0.0/8", "2001:db8::/32"]}}}, False),
        ({"Condition": {"IpAddress": {"aws:SourceIp": ["10.0.0.0/8", "0.0.0.0/1"]}}}, True),
        ({"Condition": {"IpAddressIfExists": {"aws:SourceIp": "10.0.0.0/8"}}}, True),
        ({"Condition": {"NotIpAddress": {"aws:SourceIp": "10.0.0.0/8"}}}, True),
        ({"Condition": {"StringEquals": {"aws:username": "alice"}}}, False),
        ({"Condition": {"StringLike": {"aws:username": "*"}}}, True),
        ({"Condition": {"StringNotEquals": {"aws:username": "alice"}}}, True),
        ({"Condition": {"Bool": {"aws:SecureTransport": "true"}}}, True),
    ],
)
def test_a_policy_is_public_if_it_allows_callers_that_it_does_not_name(statement: Json, public: bool) -> None:
    base = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::bucket/*"}
    document = json.dumps({"Statement": [base | statement]}).encode()
    assert parse(document, "bucket").is_public is public


@pytest.mark.parametrize("network", ["{}.0.0.0/8", "2001:{}::/32"])
@pytest.mark.parametrize(("numbers", "public"), [(range(8), False), (range(9), True), ([10] * 9, False)])
def test_the_networks_of_a_policy_count_together(network: str, numbers: list[int], public: bool) -> None:
    base = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::bucket/*"}
    networks = [network.format(number) for number in numbers]
    for lists in ([networks], networks):
        statements = [base | {"Condition": {"IpAddress": {"aws:SourceIp": each}}} for each in lists]
        assert parse(json.dumps({"Statement": statements}).encode(), "bucket").is_public is public


@pytest.mark.parametrize(
    "condition", [{"StringEquals": {"s3:prefix": "a"}}, {"StringEquals": {"aws:SourceVpc": "vpc-1"}}, {"Bool": {}}]
)
def test_a_stored_policy_stays_in_force_although_a_put_would_refuse_its_useless_condition(condition: Json) -> None:
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::data/*"}
    useless = statement | {"Effect": "Deny", "Resource": "arn:aws:s3:::data/other/*", "Condition": condition}
    document = json.dumps({"Statement": [statement, useless]}).encode()
    with pytest.raises(MalformedPolicy):
        parse(document, "data")
    assert [each.effect for each in or_deny_all(parse, document, "data").statements] == [Decision.ALLOW, Decision.DENY]
