"""Random parameters for the operations on buckets and their settings."""

from typing import Any

from tracegen.amberio.model.access import S3_ARN, tag_set
from tracegen.amberio.model.principals import account_id
from tracegen.amberio.model.rules.buckets import NEVER_SET
from tracegen.amberio.model.rules.lifecycle import COLD_CLASSES
from tracegen.amberio.model.state import REGION, Bucket
from tracegen.amberio.model.steps import ROOT, Document, Moment
from tracegen.amberio.sequences.draws.access import OWNERSHIPS, acl, any_account
from tracegen.amberio.sequences.draws.draw import BUCKETS, TAGS, Draw, draws, without_none
from tracegen.amberio.sequences.draws.objects import MODES


@draws("s3:DeleteBucket", weight=0.7)
@draws("s3:HeadBucket", "s3:GetBucketVersioning", "s3:GetPublicAccessBlock", "s3:DeletePublicAccessBlock", weight=0.2)
@draws("s3:GetBucketPolicy", "s3:DeleteBucketPolicy", "s3:GetBucketPolicyStatus", weight=0.4, feature="policies")
@draws(
    "s3:GetBucketAcl", "s3:GetBucketOwnershipControls", "s3:DeleteBucketOwnershipControls", weight=0.4, feature="acls"
)
@draws("s3:GetBucketEncryption", "s3:DeleteBucketEncryption", weight=0.4, feature="encryption")
@draws("s3:GetBucketLifecycleConfiguration", "s3:DeleteBucketLifecycle", weight=0.4, feature="lifecycle")
@draws("s3:GetObjectLockConfiguration", weight=0.4, feature="object_lock")
@draws(
    *(f"s3:GetBucket{name}" for name in ("Location", "Abac", "RequestPayment", "AccelerateConfiguration", "Tagging")),
    *(f"s3:ListBucket{name}s" for name in NEVER_SET),
    "s3:DeleteBucketTagging",
    weight=0.4,
    feature="bucket_settings",
)
def any_bucket(draw: Draw) -> dict[str, Any]:
    return {"Bucket": draw.bucket().name}


@draws(*(f"s3:{verb}Bucket{name}" for name in NEVER_SET for verb in ("Get", "Delete")), feature="bucket_settings")
def any_configuration(draw: Draw) -> Document:
    return any_bucket(draw) | {"Id": "first"}


@draws("s3:CreateBucket", weight=1.5)
def create_bucket(draw: Draw) -> Document:
    any_account(draw)
    in_use = (each.name for each in draw.state.outside.values() if each.objects)
    name = draw.existing(in_use, *BUCKETS, *draw.state.outside, share=0.8)
    if name in draw.state.outside and draw.maybe(0.2):
        draw.account = ROOT
    return {
        "Bucket": name,
        "ObjectLockEnabledForBucket": draw.uses("object_lock", 0.6) or None,
        "ObjectOwnership": draw.pick(*OWNERSHIPS) if draw.uses("acls") else None,
        "CreateBucketConfiguration": {"Tags": tag_set(draw.pick(*TAGS))} if draw.uses("bucket_settings") else None,
        **(acl(draw) if draw.uses("acls") else {}),
    }


@draws("s3:ListBuckets", weight=0.7)
def list_buckets(draw: Draw) -> Document:
    return {
        "Prefix": draw.sometimes("p", "photos-"),
        "MaxBuckets": draw.sometimes(1, 2),
        "BucketRegion": draw.sometimes(REGION, "eu-west-1"),
    }


@draws("s3:PutBucketVersioning", weight=3, feature="versioning")
def put_versioning(draw: Draw) -> Document:
    return any_bucket(draw) | {"VersioningConfiguration": {"Status": draw.pick("Enabled", "Enabled", "Suspended")}}


@draws("s3:PutBucketEncryption", weight=4, feature="encryption")
def put_encryption(draw: Draw) -> Document:
    default = draw.pick(
        {"SSEAlgorithm": "AES256"}, without_none(SSEAlgorithm="aws:kms", KMSMasterKeyID=draw.pick(None, "payroll"))
    )
    blocked = draw.sometimes({"EncryptionType": ["SSE-C"]})
    rule = without_none(
        ApplyServerSideEncryptionByDefault=default, BucketKeyEnabled=False, BlockedEncryptionTypes=blocked
    )
    return any_bucket(draw) | {"ServerSideEncryptionConfiguration": {"Rules": [rule]}}


@draws("s3:PutObjectLockConfiguration", weight=1.5, feature="object_lock")
def put_lock(draw: Draw) -> Document:
    if draw.uses("versioning", 0.9):
        draw.needs(any(each.versioning == "Enabled" for each in draw.state.buckets.values()), "s3:PutBucketVersioning")
    rule = draw.sometimes({"DefaultRetention": {"Mode": draw.pick(*MODES), "Days": draw.pick(1, 2)}}, share=0.6)
    return any_bucket(draw) | {"ObjectLockConfiguration": without_none(ObjectLockEnabled="Enabled", Rule=rule)}


@draws("s3:PutBucketRequestPayment", feature="bucket_settings")
def put_payment(draw: Draw) -> Document:
    return any_bucket(draw) | {"RequestPaymentConfiguration": {"Payer": draw.pick("Requester", "BucketOwner")}}


@draws("s3:PutBucketAccelerateConfiguration", weight=0.4, feature="bucket_settings")
def put_acceleration(draw: Draw) -> Document:
    return any_bucket(draw) | {"AccelerateConfiguration": {"Status": draw.pick("Enabled", "Suspended")}}


@draws("s3:PutBucketTagging", feature="bucket_settings")
def put_tagging(draw: Draw) -> Document:
    return any_bucket(draw) | {"Tagging": {"TagSet": tag_set(draw.pick(*TAGS))}}


@draws("s3:ListTagsForResource", feature="bucket_settings")
def any_resource(draw: Draw) -> dict[str, Any]:
    return {"ResourceArn": S3_ARN + draw.bucket().name, "AccountId": account_id(draw.existing([draw.account], "bob"))}


@draws("s3:TagResource", feature="bucket_settings")
def tag_resource(draw: Draw) -> Document:
    return any_resource(draw) | {"Tags": tag_set(draw.pick(*TAGS))}


@draws("s3:UntagResource", feature="bucket_settings")
def untag_resource(draw: Draw) -> Document:
    return any_resource(draw) | {"TagKeys": list(draw.pick(*TAGS))}


@draws("admin:GetLifecycleSteps", weight=2, feature="lifecycle")
def preview_lifecycle(draw: Draw) -> Document:
    return {"bucket": draw.bucket().name, "in_days": draw.pick(None, 2, 3, 30), "disabled": draw.sometimes(True)}


@draws("s3:PutBucketLifecycleConfiguration", weight=6, feature="lifecycle")
def put_lifecycle(draw: Draw) -> Document:
    bucket = draw.bucket()
    rules = [{"ID": f"rule-{number}", **_lifecycle_rule(draw, bucket)} for number in range(draw.rng.randint(1, 3))]
    return {"Bucket": bucket.name, "LifecycleConfiguration": {"Rules": rules}}


def _lifecycle_rule(draw: Draw, bucket: Bucket) -> Document:
    """Draw a lifecycle rule, preferring the actions and filters that can select some of the bucket's contents."""
    days, tags = draw.pick(1, 1, 2, 3), tag_set(draw.pick(*TAGS))
    noncurrent = without_none(NoncurrentDays=days, NewerNoncurrentVersions=draw.sometimes(1, 2, share=0.5))
    filters: list[Document] = [{"Prefix": draw.pick("", "", "a", "a/")}]
    actions: list[Document] = [
        {"Expiration": {"Days": days}},
        {"Expiration": {"Date": draw.day()}},
        *(3 if bucket.versioning else 1) * [{"NoncurrentVersionExpiration": noncurrent}],
    ]
    if draw.maybe(0.4):
        sizes = (len(each.body) for own in bucket.objects.values() for each in own if each.body)
        size = {draw.pick("ObjectSizeGreaterThan", "ObjectSizeLessThan"): draw.existing(sizes, 10, 1000)}
        filters = [
            size,
            {"And": {"Prefix": "a", **size}},
            {"And": {"ObjectSizeGreaterThan": 5, "ObjectSizeLessThan": 1000}},
        ]
        if draw.uses("tags", 0.6) or draw.maybe(0.1):
            filters = [{"Tag": tags[0]}, {"And": {"Prefix": "a", "Tags": tags}}]
    else:
        actions += [
            {"Expiration": {"ExpiredObjectDeleteMarker": True}},
            *(3 if bucket.uploads else 1) * [{"AbortIncompleteMultipartUpload": {"DaysAfterInitiation": days}}],
        ]
    if "replication" in draw.state.features:  # what expires as soon as it is written would race with its replication
        actions = [each for each in actions if "Expiration" not in each or "Days" in each["Expiration"]]
    if draw.uses("transitions", 0.6) or draw.uses("eviction", 0.2) or draw.maybe(0.02):
        when: Document = draw.pick({"Days": days - 1}, {"Date": Moment(draw.state.day)})
        cold = {"StorageClass": draw.pick(*COLD_CLASSES)}
        actions = [{"Transitions": [{**when, **cold}]}, {"NoncurrentVersionTransitions": [noncurrent | cold]}]
        filters += 2 * [{"ObjectSizeGreaterThan": 1}]
    status = "Enabled" if draw.maybe(0.85) else "Disabled"
    return {"Status": status, "Filter": draw.pick(*filters), **draw.pick(*actions), **draw.pick(*actions)}
