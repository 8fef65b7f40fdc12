"""Random callers, policies and ACLs for generated steps."""

from typing import Final

from tracegen.amberio.model.access import ALL_USERS, AUTHENTICATED, CANNED, GRANT_HEADERS, grantee
from tracegen.amberio.model.identities import policy_of
from tracegen.amberio.model.principals import account_id, canonical_id, iam_arn, is_in_service, issued_keys
from tracegen.amberio.model.steps import ACCOUNTS, ANONYMOUS, ROOT, Caller, Chosen, Document
from tracegen.amberio.sequences.draws.draw import Draw, draws
from tracegen.amberio.sequences.draws.statements import or_malformed, s3_statement, whole_bucket

GRANTEES: Final = (ALL_USERS, AUTHENTICATED, *map(canonical_id, ACCOUNTS))
OWNERSHIPS: Final = ("BucketOwnerEnforced", "BucketOwnerPreferred", "ObjectWriter")
TENANTS: Final = ("acme", "globex", "initech")
NEWEST_KEYS: Final = 3
"""The number of an account's latest access keys and sessions that send most of its requests."""


def caller(draw: Draw) -> Caller:
    """Draw the access key that sends a step: usually that of `draw.account`, or of one of its users or sessions.

    Other callers are more frequent in runs with policies or ACLs, which may give them rights.

    Raises:
        Prerequisite: An access key should be created first.
    """
    state, issued = draw.state, issued_keys(draw.state)
    draw.needs(state.access_keys or "users" not in state.features or draw.maybe(0.95), "iam:CreateAccessKey")
    if draw.maybe(0.5 if {"policies", "acls"} & state.features else 0.08):
        chosen: Caller = draw.pick(ROOT, ANONYMOUS, ANONYMOUS, *ACCOUNTS, *ACCOUNTS)
        chosen = draw.existing(issued, chosen, share=0.4)
    else:
        chosen = draw.account or ROOT
        if chosen not in (ROOT, ANONYMOUS, *ACCOUNTS):
            itself: list[Caller] = [
                key_id for key_id, key in state.access_keys.items() if not key.user and key.status == "Active"
            ]
            chosen = next((each for each in itself if issued.get(each) == draw.account), ROOT)
        expired = {key_id for key_id, each in state.sessions.items() if each.last_day < state.day}
        own = [each for each, account in issued.items() if account == draw.account and each not in expired]
        newest = sorted(own, key=lambda each: each.step if isinstance(each, Chosen) else 0)[-NEWEST_KEYS:]
        chosen = draw.existing(newest if draw.maybe(0.7) else own, chosen, share=0.6)
    return chosen


def any_account(draw: Draw) -> str:
    """Draw and return the account that will own a new resource, and make it the step's usual caller."""
    in_service = (name for name in draw.state.tenants if is_in_service(draw.state, name))
    draw.account = draw.existing(in_service, draw.account, share=0.4)
    return draw.account


def principal(draw: Draw) -> object:
    """Draw the `Principal` element of a resource policy's statement: everybody, an account, a user or a role."""
    account = draw.pick(*(TENANTS if draw.uses("tenants") else ACCOUNTS))
    entities = [each.arn for each in draw.state.entities.values() if each.kind in ("User", "Role")]
    if entities and draw.maybe(0.25):
        return {"AWS": draw.existing(entities, iam_arn(ACCOUNTS[0], "user/a"))}
    return "*" if draw.maybe() else {"AWS": draw.pick(iam_arn(account), account_id(account), account)}


def _usually_unblocked(draw: Draw) -> str:
    """Draw the name of a bucket. If it blocks all public access, as a new one does, usually lift the block first."""
    block = (bucket := draw.bucket()).settings.get("publicAccessBlock")
    draw.needs(not (block and all(block.values())) or draw.maybe(0.2), "s3:DeletePublicAccessBlock")
    return bucket.name


@draws("s3:PutBucketPolicy", weight=10, feature="policies")
def put_policy(draw: Draw) -> Document:
    """Draw the parameters of PutBucketPolicy. The policy grants much, and usually makes exceptions."""
    name = _usually_unblocked(draw)
    statements = [
        {"Principal": principal(draw), **s3_statement(draw, effect, name)}
        for effect in draw.some(("Allow", "Allow", "Deny", "Deny", "Deny"), 4)
    ]
    if all(each["Effect"] == "Deny" for each in statements) or draw.maybe(0.25):
        grantees = {"Service": "cloudtrail.amazonaws.com"} if draw.maybe(0.1) else principal(draw)
        statements.append({"Effect": "Allow", "Principal": grantees, "Action": "s3:*", "Resource": whole_bucket(name)})
    return {"Bucket": name, "Policy": or_malformed(draw, policy_of(*statements))}


@draws("s3:PutPublicAccessBlock", weight=2)
def put_public_access_block(draw: Draw) -> Document:
    names = ("BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets")
    return {"Bucket": draw.bucket().name, "PublicAccessBlockConfiguration": {name: draw.maybe(0.4) for name in names}}


def acl(draw: Draw) -> Document:
    """Draw the parameters that set an ACL through headers: a canned ACL, or explicit grants."""
    if draw.maybe(0.6):
        return {"ACL": draw.pick(*CANNED)}
    names = [f'{"uri" if "/" in name else "id"}="{name}"' for name in GRANTEES]
    return {
        header: draw.pick(*names) for header in draw.some([each for each in GRANT_HEADERS if each != "GrantWrite"], 2)
    }


def acl_or_document(draw: Draw, owner: str) -> Document:
    """Draw the parameters that set an ACL, either through headers or as a document that names `owner`."""
    if draw.maybe(0.6):
        return acl(draw)
    grants = [
        {"Grantee": grantee(name), "Permission": draw.pick(*GRANT_HEADERS.values())} for name in draw.some(GRANTEES)
    ]
    return {"AccessControlPolicy": {"Owner": {"ID": canonical_id(owner)}, "Grants": grants}}


@draws("s3:PutBucketAcl", weight=4, feature="acls")
def put_acl(draw: Draw) -> Document:
    return {"Bucket": _usually_unblocked(draw), **acl_or_document(draw, draw.account)}


@draws("s3:PutBucketOwnershipControls", feature="acls")
def put_ownership(draw: Draw) -> Document:
    return {"Bucket": draw.bucket().name, "OwnershipControls": {"Rules": [{"ObjectOwnership": draw.pick(*OWNERSHIPS)}]}}
