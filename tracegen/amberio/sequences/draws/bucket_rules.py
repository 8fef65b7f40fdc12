"""Random parameters for notifications, replication, CORS, websites and access logs."""

from typing import Any, Final

from tracegen.amberio.model.access import S3_ARN, tag_set
from tracegen.amberio.model.rules.deliveries import OTHER_APIS, STORE, WEBHOOK
from tracegen.amberio.model.rules.events import ENABLED, destination_of
from tracegen.amberio.model.steps import ACCOUNTS, Document
from tracegen.amberio.sequences.draws.buckets import any_bucket
from tracegen.amberio.sequences.draws.draw import BUCKETS, KEYS, TAGS, Draw, draws, without_none

EVENTS: Final = (
    *("ObjectCreated:*", "ObjectCreated:Put", "ObjectRemoved:*", "ObjectRemoved:Delete", "LifecycleExpiration:*"),
    *("ObjectTagging:*", "ObjectAcl:Put", "ObjectRetention:Put", "ObjectLegalHold:Put"),
    *("ObjectRestore:Completed", "LifecycleTransition"),
)
ORIGINS: Final = ("https://a.example.org", "http://example.com")
METHODS: Final = ("GET", "PUT", "DELETE")

draws("s3:GetBucketNotificationConfiguration", weight=0.5, feature="notifications")(any_bucket)
draws("s3:GetBucketReplication", "s3:DeleteBucketReplication", weight=0.5, feature="replication")(any_bucket)
draws("s3:GetBucketCors", "s3:DeleteBucketCors", weight=0.4, feature="cors")(any_bucket)
draws("s3:GetBucketWebsite", "s3:DeleteBucketWebsite", weight=0.4, feature="websites")(any_bucket)
draws("s3:GetBucketLogging", weight=0.7, feature="access_logs")(any_bucket)
draws("s3:PutBucketLogging", weight=0.7, feature="access_logs")(
    lambda draw: any_bucket(draw) | {"BucketLoggingStatus": {}}
)
draws("operator:SwitchTargets", weight=12, feature="targets")(lambda draw: {"is_up": draw.maybe(0.9)})


@draws("s3:PutBucketNotificationConfiguration", weight=5, feature="notifications")
def put_notification(draw: Draw) -> Document:
    document = {}
    for kind in draw.some(("Queue", "Topic", "LambdaFunction"), 2) if draw.maybe(0.9) else ():
        rules = draw.some(({"Name": "prefix", "Value": "a"}, {"Name": "suffix", "Value": "b"}))
        events = ["s3:ObjectCreated:Copy", *(f"s3:{each}" for each in EVENTS if draw.maybe(0.7))]
        subscription = without_none(Id=kind, Events=events, Filter=draw.sometimes({"Key": {"FilterRules": rules}}))
        document[f"{kind}Configurations"] = [{f"{kind}Arn": f"arn:aws:sqs:::{WEBHOOK}", **subscription}]
    return any_bucket(draw) | {"NotificationConfiguration": document}


@draws("s3:PutBucketReplication", weight=8, feature="replication")
def put_replication(draw: Draw) -> Document:
    """Draw the parameters of PutBucketReplication.

    The destination has no other source and no quota. Otherwise the result could not be predicted, since replicas from
    two sources, or of two keys, arrive in any order.
    """
    name, buckets = draw.bucket().name, draw.state.buckets
    taken = [destination_of(each) for each in buckets.values() if each.name != name]
    taken += [each.name for each in buckets.values() if each.settings.get("quota")]
    free = [each for each in (*BUCKETS, f"copy-of-{name}") if each not in taken]
    ready = [each for each in free if each in buckets and buckets[each].versioning == "Enabled"]
    usual = draw.existing([each for each in ready if each != name] or ready, *free)
    destination = without_none(
        Bucket=S3_ARN + (draw.sometimes(*OTHER_APIS, share=0.2) or usual),
        Account=draw.sometimes(*ACCOUNTS, share=0.1),
        EncryptionConfiguration=draw.sometimes({"ReplicaKmsKeyID": "payroll"}),
    )
    selections: list[Document] = [
        {"Priority": 1, "Filter": {"Prefix": draw.pick("", "a")}, "DeleteMarkerReplication": ENABLED},
        {
            "Priority": 2,
            "Filter": {"Tag": tag_set(draw.pick(*TAGS))[0]},
            "DeleteMarkerReplication": {"Status": "Disabled"},
        },
    ]
    rules = [
        without_none(
            ID=f"rule-{number}",
            Status="Enabled" if draw.maybe(0.9) else "Disabled",
            SourceSelectionCriteria=draw.pick(None, {"SseKmsEncryptedObjects": ENABLED}),
            Destination=without_none(**destination, StorageClass=draw.sometimes("STANDARD", "STANDARD_IA")),
            **selection,
        )
        for number, selection in enumerate(draw.some(selections) if draw.maybe() else [{"Prefix": ""}])
    ]
    return {"Bucket": name, "ReplicationConfiguration": {"Role": f"arn:aws:iam:::role/{STORE}", "Rules": rules}}


@draws("s3:PutBucketCors", weight=2, feature="cors")
def put_cors(draw: Draw) -> Document:
    rules = [
        without_none(
            AllowedOrigins=draw.some((*ORIGINS, "*", "https://*.org"), 2),
            AllowedMethods=draw.some(METHODS),
            AllowedHeaders=draw.pick(None, ["*"], ["X-Amz-*", "range"]),
            ExposeHeaders=draw.sometimes(["ETag", "x-amz-version-id"]),
            MaxAgeSeconds=draw.sometimes(0, 600),
        )
        for _ in range(draw.rng.randint(1, 3))
    ]
    return any_bucket(draw) | {"CORSConfiguration": {"CORSRules": rules}}


@draws("http:GetCrossOrigin", weight=2, feature="cors")
@draws("http:GetPage", weight=8, feature="websites")
def visit(draw: Draw) -> dict[str, Any]:
    key = draw.key(bucket := draw.bucket())
    return {
        "Bucket": bucket.name,
        "Key": draw.pick(key, key, "", "a", "a/"),
        "Origin": draw.sometimes(*ORIGINS, share=0.9),
    }


@draws("http:GetPreflight", weight=4, feature="cors")
def preflight(draw: Draw) -> Document:
    return visit(draw) | {
        "Method": draw.existing(METHODS, "PATCH"),
        "Headers": draw.sometimes(["range", "x-amz-acl"], ["other"]),
    }


@draws("s3:PutBucketWebsite", weight=6, feature="websites")
def put_website(draw: Draw) -> Document:
    elsewhere = without_none(HostName="example.org", Protocol=draw.sometimes("https"))
    conditions = ({"KeyPrefixEquals": "a/"}, *({"HttpErrorCodeReturnedEquals": code} for code in ("403", "404")))
    redirects = (elsewhere, {"ReplaceKeyWith": "b", "HttpRedirectCode": "307"}, {"ReplaceKeyPrefixWith": "new/"})
    site = without_none(
        IndexDocument={"Suffix": draw.pick("b", "c")},
        ErrorDocument=draw.pick(None, {"Key": draw.pick(*KEYS)}),
        RoutingRules=draw.sometimes(
            [{"Condition": each, "Redirect": draw.pick(*redirects)} for each in draw.some(conditions)], share=0.6
        ),
    )
    return any_bucket(draw) | {
        "WebsiteConfiguration": site if draw.maybe(0.9) else {"RedirectAllRequestsTo": elsewhere}
    }


@draws("operator:CheckAccessLog", weight=0.7, feature="access_logs")
def check_access_log(draw: Draw) -> Document:
    bucket = draw.bucket()
    return {"bucket": bucket.name, "keys": [draw.key(bucket) for _ in range(3)], "is_partitioned": draw.maybe()}
