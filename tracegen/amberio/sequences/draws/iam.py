"""Random parameters for IAM and STS. `OPERATIONS` lists the parameters, and `VALUES` says how each is drawn."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from tracegen.amberio.model.access import S3_ARN, tag_set
from tracegen.amberio.model.identities import (
    BUILT_IN,
    BUILT_IN_ARN,
    HOLDERS,
    ISSUERS,
    PROVIDER,
    Entity,
    policy_of,
)
from tracegen.amberio.model.principals import EVERYTHING, iam_arn, issued_keys
from tracegen.amberio.model.rules.iam.accounts import NEVER_HELD, keys_of
from tracegen.amberio.model.rules.iam.calls import TRUST, arn_of, every, for_each, kind_of
from tracegen.amberio.model.rules.iam.entities import TAGGED
from tracegen.amberio.model.rules.iam.sessions import CLAIMS
from tracegen.amberio.model.steps import ACCOUNTS, ANONYMOUS, ROOT, Chosen, Document, Moment
from tracegen.amberio.sequences.draws.access import TENANTS, any_account, principal
from tracegen.amberio.sequences.draws.draw import TAGS, Draw, draws
from tracegen.amberio.sequences.draws.statements import or_malformed, s3_statement, some_actions

NAMES: Final = ("a", "a", "A", "b")
"""The names of IAM entities. They overlap with object keys, so that `${aws:username}` matches some objects."""
PATHS: Final = ("/", "/staff/")
CLIENT_IDS: Final = ("amberio", "amberio", "amberio", "other")
ADMINISTRATOR: Final = f"{BUILT_IN_ARN}AdministratorAccess"
BAD_VALUES: Final = {
    "UserName": "a b",
    "PolicyName": "a/b",
    "Path": "a",
    "RoleArn": "a",
    "MaxItems": 1001,
    "Status": "On",
}
IAM_CONDITIONS: Final = (
    {"StringEquals": {"aws:ResourceTag/class": "public"}},
    {"StringNotEquals": {"aws:RequestTag/class": "${aws:PrincipalTag/class, 'secret'}"}},
    {"ForAllValues:StringEquals": {"aws:TagKeys": "class"}},
    {"Null": {"iam:PermissionsBoundary": "true"}},
    {"ArnNotEquals": {"iam:PolicyARN": ADMINISTRATOR}},
)
TRUST_CONDITIONS: Final = (
    {"StringEquals": {"sts:ExternalId": "agreed"}},
    {"StringLike": {"sts:RoleSessionName": "night*"}},
    {"StringEqualsIfExists": {"issuer.test:sub": "ann"}},
)
_ORDERS: Final = ("Equals", "NotEquals", "LessThan", "LessThanEquals", "GreaterThan", "GreaterThanEquals")
COMPARISONS: Final = (
    ([f"Numeric{each}" for each in _ORDERS], ("1", "1.0", "-2.5", "10")),
    (
        [f"Date{each}" for each in _ORDERS],
        ("2030-01-01T00:00:00Z", "2030-01-01T01:00:00+01:00", "2029-12-31T23:59:59Z"),
    ),
    (["IpAddress", "NotIpAddress"], ("10.0.0.0/8", "10.1.2.3", "192.0.2.1", "2001:db8::/32")),
    (["StringNotEqualsIgnoreCase", "StringLike", "StringNotLike"], ("abc", "ABC", "a?c", "*b*")),
    (["BinaryEquals"], ("YQ==", "Yg==")),
)
"""Pairs of condition operators and values for the policy simulator, in which a key can have any value."""


def identity_policy(draw: Draw) -> Document:
    """Draw a policy for a user, group, role or session. It allows most of what the run does, but not all."""
    statements: list[Document] = [some_actions(draw, draw.pick("Allow", "Deny")) | {"Resource": "*"}]
    if statements[0]["Effect"] == "Deny":
        statements = [*EVERYTHING["Statement"], *(statements if draw.maybe(0.6) else ())]
    for effect in draw.some(("Allow", "Deny", "Deny"), 2):
        other: Any = draw.pick(
            {"Action": draw.some(("iam:*", "iam:Get*", "iam:*User*", "sts:*", "sts:Tag*", "admin:*", "admin:Get*"))},
            {"Action": "iam:*", "Resource": "arn:aws:iam::*:" + draw.pick("user/${aws:username}", "*/staff/*")},
            {"Action": "iam:*", "Condition": draw.pick(*IAM_CONDITIONS)},
        )
        of_s3 = s3_statement(draw, effect, draw.existing(draw.state.own_buckets, "*", share=0.4))
        statements.append(of_s3 if draw.maybe(0.6) else {"Effect": effect, "Resource": "*", **other})
    return policy_of(*statements)


def _trust(draw: Draw, role: Entity) -> Document | str:
    usual = {"AWS": iam_arn(role.account)}
    first = {"Effect": "Allow", "Principal": usual, "Action": draw.pick("sts:*", "sts:*", "sts:AssumeRole*")}
    second = {"Effect": draw.pick("Allow", "Allow", "Deny"), "Principal": principal(draw), "Action": "sts:*"}
    condition = {"Condition": draw.pick(*TRUST_CONDITIONS)} if draw.maybe() else {}
    by_token = {
        "Principal": {"Federated": arn_of(role.account, PROVIDER, "issuer.test")},
        "Condition": {"StringEquals": {"issuer.test:sub": ["ann", "eve"]}},
    }
    return or_malformed(draw, policy_of(first, second | condition, first | by_token), "sts:AssumeRole")


def _managed(draw: Draw, entity: Entity) -> str:
    own = [each.arn for each in every(draw.state, entity.account, "Policy")]
    draw.needs(own or draw.maybe(0.6), "iam:CreatePolicy")
    return draw.existing(own, draw.pick(*BUILT_IN, arn_of(ROOT, "Policy", "a")), ADMINISTRATOR, share=0.75)


def _claims(draw: Draw, _: Entity) -> Document:
    tomorrow = Moment(draw.state.day + 1)
    unusual: Any = draw.sometimes(
        *({"iss": ISSUERS[1]}, {"exp": Moment(draw.state.day - 1)}, {"nbf": tomorrow}, {f"{CLAIMS}roles": "a"}),
        *({f"{CLAIMS}tags": {"principal_tags": draw.pick(*TAGS)}}, {f"{CLAIMS}source_identity": "ann"}),
        share=0.6,
    )
    return {
        "iss": ISSUERS[0],
        "sub": draw.pick("ann", "eve"),
        "aud": draw.pick(*CLIENT_IDS),
        "exp": tomorrow,
        **(unusual or {}),
    }


def _simulation(draw: Draw) -> Document:
    """Draw the input of the policy simulator: a test action for each of `COMPARISONS`, and some real actions."""
    statements, entries = [], []
    for number, (operators, values) in enumerate(COMPARISONS):
        key, test = f"aws:PrincipalTag/{number}", draw.pick("", "ForAnyValue:", "ForAllValues:") + draw.pick(*operators)
        condition = {test + draw.pick("", "IfExists"): {key: draw.some(values, 2)}}
        statements.append({"Effect": "Allow", "Action": f"test:Case{number}", "Resource": "*", "Condition": condition})
        given = [each.partition("/")[0] for each in draw.some(values, 2)]
        entries += [{"ContextKeyName": key, "ContextKeyValues": given}] if draw.maybe(0.85) else []
    return {
        "PolicyInputList": [policy_of(*statements)],
        "ContextEntries": entries,
        "ActionNames": [*(each["Action"] for each in statements), "s3:GetObject", "iam:GetUser", "admin:GetDenial"],
        "ResourceArns": draw.sometimes([f"{S3_ARN}photos/a", f"{S3_ARN}photos/b"], share=0.7),
        "PermissionsBoundaryPolicyInputList": draw.sometimes([identity_policy(draw)]),
    }


VALUES: Final[Mapping[str, tuple[object, ...] | Callable[[Draw, Entity], object]]] = {
    **dict.fromkeys(("NewUserName", "NewGroupName", "GroupName", "RoleName"), NAMES),
    **dict.fromkeys(("Path", "NewPath", "PathPrefix"), PATHS),
    **dict.fromkeys(("SetAsDefault", "OnlyAttached", "AcceptGrants"), (True, True, False)),
    **dict.fromkeys(("PolicyDocument", "Policy"), lambda draw, _: or_malformed(draw, identity_policy(draw))),
    **dict.fromkeys(("TagKeys", "TransitiveTagKeys"), (["class"], ["class"], ["CLASS", "empty"])),
    **dict.fromkeys(("Name", "RoleSessionName", "SourceIdentity"), ("ann", "nightly")),
    "UserName": lambda draw, of: draw.existing(
        (each.name for each in every(draw.state, of.account, "User")), *NAMES, share=0.6
    ),
    "TenantName": lambda draw, _: draw.existing(draw.state.tenants, *TENANTS, "alice", share=0.6),
    "PolicyName": lambda draw, of: draw.existing(of.inline, *NAMES, share=0.7),
    "PolicyArn": lambda draw, of: draw.existing(sorted(of.attached), _managed(draw, of), share=0.7),
    "PolicyArns": lambda draw, of: [{"arn": _managed(draw, of)}],
    "PermissionsBoundary": _managed,
    "PolicyInputList": lambda draw, _: [identity_policy(draw)],
    "VersionId": lambda draw, of: draw.existing(of.versions, "v1", "v2"),
    "AccessKeyId": lambda draw, of: draw.existing(
        keys_of(draw.state, of.account, of), *issued_keys(draw.state), "bob", "none"
    ),
    TRUST: _trust,
    "Claims": _claims,
    "Forgery": ({"signer": "eve"}, {"key_id": "unknown"}),
    "Tags": tuple(map(tag_set, (*TAGS, *TAGS, {"Class": "secret"}, {"class": "a", "CLASS": "b"}))),
    "Description": ("for <tests> & é", "another"),
    "Status": ("Active", "Inactive"),
    "MaxItems": (1, 2, 3),
    "MaxSessionDuration": (3600, 7200, 43_200, 43_200, 43_201),
    "DurationSeconds": (899, 3600, 3600, 3600, 7200, 86_400, 129_600),
    "Scope": ("All", "AWS", "Local"),
    "PolicyUsageFilter": ("PermissionsPolicy", "PermissionsBoundary"),
    "EntityFilter": HOLDERS,
    "Filter": (["User", "AWSManagedPolicy"], ["Role", "Group", "LocalManagedPolicy"]),
    "Url": (*5 * ISSUERS[:1], ISSUERS[1], "https://unlisted.test"),
    "ClientID": CLIENT_IDS,
    "ClientIDList": (["amberio"], ["other", "amberio"]),
    "ThumbprintList": (["a" * 40], ["B" * 40, "0" * 40]),
    "ExternalId": ("agreed", "guessed"),
    "SerialNumber": ("GAHT12345678",),
    "DeniedTo": (*ACCOUNTS, *ACCOUNTS, None),
    "EncodedMessage": ("not a message",),
    "ResourceOwner": tuple(map(iam_arn, ACCOUNTS)),
}
"""The source of each parameter: a tuple of options, or a function of the draw and the step's entity."""

LIMITING: Final = ("Policy?", "PermissionsBoundary?", "Tags?")
"""The optional parameters that change what a caller may do. They are drawn more often, so that they also combine."""
_LIMITS: Final = "DurationSeconds? Policy? PolicyArns?"
OPERATIONS: Final[Mapping[str, str]] = {
    **dict.fromkeys(for_each((*TAGGED, "Group"), "Get{}", "Delete{}"), "@"),
    **dict.fromkeys(for_each(TAGGED, "Tag{}"), "@ Tags"),
    **dict.fromkeys(for_each(TAGGED, "Untag{}"), "@ TagKeys"),
    **dict.fromkeys(for_each(TAGGED, "List{}Tags") + for_each(HOLDERS, "List{}Policies"), "@ MaxItems?"),
    **dict.fromkeys(for_each(HOLDERS, "List{}s"), "PathPrefix? MaxItems?"),
    **dict.fromkeys(for_each(HOLDERS, "Put{}Policy"), "@ PolicyName PolicyDocument"),
    **dict.fromkeys(for_each(HOLDERS, "Get{}Policy", "Delete{}Policy"), "@inline PolicyName"),
    **dict.fromkeys(for_each(HOLDERS, "Attach{}Policy"), "@ PolicyArn"),
    **dict.fromkeys(for_each(HOLDERS, "Detach{}Policy"), "@attached PolicyArn"),
    **dict.fromkeys(for_each(HOLDERS, "ListAttached{}Policies"), "@ PathPrefix? MaxItems?"),
    **dict.fromkeys(for_each(("User", "Role"), "Put{}PermissionsBoundary"), "@ PermissionsBoundary"),
    **dict.fromkeys(for_each(("User", "Role"), "Delete{}PermissionsBoundary"), "@"),
    **dict.fromkeys(for_each(NEVER_HELD, "List{}") + for_each(("Get", "Delete"), "{}LoginProfile"), "@?"),
    **dict.fromkeys(("iam:GetUser", "iam:ListAccessKeys"), "@?"),
    **dict.fromkeys(("iam:GetGroup", "iam:ListGroupsForUser", "iam:ListPolicyVersions"), "@ MaxItems?"),
    **dict.fromkeys(("iam:AddUserToGroup", "iam:RemoveUserFromGroup"), "@users UserName"),
    **dict.fromkeys(for_each(("Get", "SetDefault", "Delete"), "{}PolicyVersion"), "@versions VersionId"),
    **dict.fromkeys(for_each([PROVIDER], "AddClientIDTo{}", "RemoveClientIDFrom{}"), "@ ClientID"),
    **dict.fromkeys(("iam:ListAccountAliases", "iam:ListVirtualMFADevices", "iam:ListTenants"), "MaxItems?"),
    **dict.fromkeys(("iam:GetAccountSummary", f"iam:List{PROVIDER}s", "sts:GetCallerIdentity"), ""),
    "iam:CreateUser": "UserName Path? Tags? PermissionsBoundary?",
    "iam:CreateGroup": "GroupName Path?",
    "iam:CreateRole": f"RoleName {TRUST} Path? Tags? PermissionsBoundary? Description? MaxSessionDuration?",
    "iam:CreatePolicy": "PolicyName PolicyDocument Path? Tags? Description?",
    "iam:CreatePolicyVersion": "@ PolicyDocument SetAsDefault",
    f"iam:Create{PROVIDER}": "Url ClientIDList ThumbprintList? Tags?",
    f"iam:Update{PROVIDER}Thumbprint": "@ ThumbprintList",
    "iam:UpdateUser": "@ NewUserName NewPath?",
    "iam:UpdateGroup": "@ NewGroupName? NewPath",
    "iam:UpdateRole": "@ Description? MaxSessionDuration",
    "iam:UpdateRoleDescription": "@ Description",
    "iam:UpdateAssumeRolePolicy": f"@ PolicyDocument={TRUST}",
    "iam:ListInstanceProfilesForRole": "@",
    "iam:CreateAccessKey": "@rights? Policy?",
    "iam:UpdateAccessKey": "@keys? AccessKeyId Status",
    "iam:DeleteAccessKey": "@keys? AccessKeyId",
    "iam:ListPolicies": "Scope? OnlyAttached? PolicyUsageFilter? PathPrefix? MaxItems?",
    "iam:ListEntitiesForPolicy": "@ EntityFilter? PolicyUsageFilter? PathPrefix? MaxItems?",
    "iam:GetAccountAuthorizationDetails": "Filter? MaxItems?",
    "iam:SimulateCustomPolicy": "ResourceOwner? MaxItems?",
    "iam:SimulatePrincipalPolicy": "@rights ResourceOwner?",
    "iam:GetContextKeysForCustomPolicy": "PolicyInputList",
    "iam:GetContextKeysForPrincipalPolicy": "@ PolicyInputList?",
    "iam:CreateTenant": "TenantName AcceptGrants?",
    "iam:UpdateTenant": "TenantName Status",
    "iam:DeleteTenant": "TenantName",
    "sts:AssumeRole": f"@rights RoleSessionName Tags? TransitiveTagKeys? SourceIdentity? ExternalId? {_LIMITS}",
    "sts:AssumeRoleWithWebIdentity": f"@providers RoleSessionName Claims Forgery? {_LIMITS}",
    "sts:GetFederationToken": f"Name Tags? {_LIMITS}",
    "sts:GetSessionToken": "DurationSeconds SerialNumber?",
    "sts:GetAccessKeyInfo": "AccessKeyId",
    "sts:DecodeAuthorizationMessage": "EncodedMessage DeniedTo",
}
"""The parameters to draw for each operation, separated by spaces.

A trailing `?` makes a parameter optional. `@` stands for the name or ARN of an entity that usually exists. A word after
`@`, as in `@keys`, is a key of `NEEDS` and says what the entity should have. `A=B` draws the parameter A from the
values of B.
"""
NEEDS: Final[Mapping[str, tuple[Callable[[Draw, Entity], object], str]]] = {
    "": (lambda draw, of: True, "iam:Create{}"),
    "inline": (lambda draw, of: of.inline, "iam:Put{}Policy"),
    "attached": (lambda draw, of: of.attached, "iam:Attach{}Policy"),
    "rights": (lambda draw, of: of.inline or of.attached or of.groups, "iam:Put{}Policy"),
    "versions": (lambda draw, of: len(of.versions) > 1, "iam:CreatePolicyVersion"),
    "keys": (lambda draw, of: keys_of(draw.state, of.account, of), "iam:CreateAccessKey"),
    "users": (lambda draw, of: every(draw.state, of.account, "User"), "iam:CreateUser"),
    "providers": (lambda draw, of: every(draw.state, of.account, PROVIDER), f"iam:Create{PROVIDER}"),
}
"""The requirements on an entity that `OPERATIONS` can name, each as a test and the operation that fulfils it."""
WEIGHTS: Final = {
    **dict.fromkeys(for_each(NEVER_HELD, "List{}") + for_each(("Get", "Delete"), "{}LoginProfile"), 0.1),
    **dict.fromkeys(("iam:ListAccountAliases", "iam:ListVirtualMFADevices", "iam:ListInstanceProfilesForRole"), 0.1),
    **dict.fromkeys(for_each(HOLDERS, "Put{}Policy"), 5),
    **dict.fromkeys(("iam:AddUserToGroup", "iam:UpdateUser", "iam:UpdateGroup", "iam:CreatePolicyVersion"), 3),
    **dict.fromkeys(("iam:UpdateTenant", "iam:DeleteTenant", "iam:DeletePolicy", f"iam:Delete{PROVIDER}"), 3),
    "iam:CreateAccessKey": 4,
    "iam:DeleteAccessKey": 1.5,
    "iam:UpdateAccessKey": 2,
    "iam:DeleteUser": 1.5,
    "iam:DeleteRole": 1.5,
    "sts:AssumeRole": 14,
    "sts:AssumeRoleWithWebIdentity": 6,
}


def _parameters(operation: str, draw: Draw) -> Document:
    kind = draw.pick(*HOLDERS) if "Principal" in operation else kind_of(operation)
    account = ROOT if draw.maybe(0.25) else any_account(draw)
    account = draw.existing((each.owner for each in draw.state.buckets.values() if each.owner), account, share=0.6)
    account, name = (
        draw.existing((each.account for each in draw.state.entities.values()), account, share=0.6),
        draw.pick(*NAMES),
    )
    arn = ADMINISTRATOR if kind == "Policy" and draw.maybe() else arn_of(account, kind, name)
    entity, drawn = Entity(kind, account, name, Chosen(0, "absent"), Moment(0), arn), dict[str, Any]()
    for word in OPERATIONS[operation].split():
        if word.startswith("@"):
            entity = _existing(draw, entity, word.strip("@?"))
            drawn |= {} if word.endswith("?") and draw.maybe(0.2) else _naming(operation, entity)
        elif not word.endswith("?") or draw.maybe(0.45 if word in LIMITING else 0.25):
            parameter, _, other = word.removesuffix("?").partition("=")
            values = VALUES[other or parameter]
            drawn[parameter] = values(draw, entity) if callable(values) else draw.pick(*values)
    if operation == f"iam:Delete{kind}" and draw.maybe(0.75):
        draw.needs(not entity.inline, f"iam:Delete{kind}Policy")
        draw.needs(not entity.attached, f"iam:Detach{kind}Policy")
        draw.needs(not keys_of(draw.state, entity.account, entity), "iam:DeleteAccessKey")
        draw.needs(len(entity.versions) < 2, "iam:DeletePolicyVersion")
    drawn |= _simulation(draw) if "Simulate" in operation else {}
    drawn |= {name: bad for name, bad in BAD_VALUES.items() if name in drawn and draw.maybe(0.03)}
    draw.account = entity.account
    if "Tenant" in operation:
        draw.needs(draw.state.tenants or "Create" in operation, "iam:CreateTenant")
        draw.account = ROOT
    elif operation.startswith("iam:") and draw.uses("tenants", 0.4 if entity.account in draw.state.tenants else 0.02):
        drawn["Tenant"], draw.account = entity.account, ROOT
    if draw.maybe(0.06):  # a stranger with a key is not denied: it acts on its own account
        draw.account = draw.pick(ANONYMOUS, draw.existing(issued_keys(draw.state).values(), ANONYMOUS))
    return drawn | {"via": "sigv4" if draw.uses("signatures") else ""}


def _existing(draw: Draw, absent: Entity, need: str) -> Entity:
    (has, operation), of_kind = NEEDS[need], [each for each in draw.state.entities.values() if each.kind == absent.kind]
    fitting = [each for each in of_kind if has(draw, each)]
    draw.needs(fitting, operation.format(absent.kind) if of_kind else f"iam:Create{absent.kind}")
    draw.needs(of_kind[1:] or draw.maybe(0.85), f"iam:Create{absent.kind}")  # A change must leave the others alone.
    return draw.existing(fitting, absent, *of_kind, share=0.8)


def _naming(operation: str, entity: Entity) -> Document:
    if "Principal" in operation:
        return {"PolicySourceArn": entity.arn}
    is_by_name = entity.kind in HOLDERS and operation.startswith("iam:")
    return {f"{entity.kind}Name": entity.name} if is_by_name else {f"{entity.kind}Arn": entity.arn}


_FEATURES: Final = {
    **{"Tenant": "tenants", "Account": "tenants", PROVIDER: "web_identity", "WebIdentity": "web_identity"},
    **{"sts:": "sessions", "Role": "sessions", "Group": "groups", "User": "users", "Polic": "managed_policies"},
}
for _operation in OPERATIONS:
    _feature = next((feature for word, feature in _FEATURES.items() if word in _operation), "users")
    _weight = WEIGHTS.get(_operation, 1.5 if _operation.startswith("sts:") or "Tenant" in _operation else 0.8)
    draws(_operation, weight=_weight, feature=_feature)(partial(_parameters, _operation))
