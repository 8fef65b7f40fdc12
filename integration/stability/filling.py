"""The writes that fill a site through its public interfaces, and the reads that show each of them.

Every write must succeed, and every read must get the status that is stated here. A step is left out only if the table
in `commits.py` says that the commit lacks it. Nothing that is written expires, except the token of a share.
"""

import base64
import json
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, Final
from urllib.parse import quote, urlencode

import pyarrow
from pyiceberg.catalog.rest import RestCatalog

from integration.stability.commits import Capability, Commit
from integration.stability.reads import VOLUME_BYTES, Read, Response, response_to
from integration.stability.recording import Recording, Upload
from integration.stability.sites import ADMIN, CACHE_BYTES, ORIGIN_KEY, Site
from integration.support import encrypting
from integration.support.cluster import BLOBS, read_files, wait_until
from integration.support.moto_server import Moto

LARGE_BYTES: Final = 70_000
"""A size above the 64 KiB up to which a body is stored in its head."""
VERSIONS: Final = 20
"""The number of versions of one key, which is more than its head holds."""
FAR_FUTURE: Final = datetime(2200, 1, 1, tzinfo=UTC)
CUSTOMER_HEADERS: Final = {
    "x-amz-server-side-encryption-customer-algorithm": "AES256",
    "x-amz-server-side-encryption-customer-key": encrypting.CUSTOMER["SSECustomerKey"],
    "x-amz-server-side-encryption-customer-key-md5": encrypting.CUSTOMER["SSECustomerKeyMD5"],
}
DESCRIBED: Final = {
    "ContentType": "text/plain",
    "CacheControl": "max-age=60",
    "ContentDisposition": 'attachment; filename="small.txt"',
    "ContentEncoding": "identity",
    "ContentLanguage": "en",
    "Expires": FAR_FUTURE,
    "Metadata": {"colour": "amber", "two-words": "a b"},
    "Tagging": "team=a&empty=",
}
JSON_FORM: Final = {"accept": "application/json", "content-type": "application/x-www-form-urlencoded"}


def text(name: str, size_bytes: int = LARGE_BYTES) -> bytes:
    """Return a body that compresses well, and that differs from all bodies with another name."""
    line = f"the body of {name}\n".encode()
    return (line * (size_bytes // len(line) + 1))[:size_bytes]


def policy(*actions: str, resource: str, **statement: object) -> str:
    allowed = {"Effect": "Allow", "Action": actions, "Resource": f"arn:aws:s3:::{resource}", **statement}
    return json.dumps({"Version": "2012-10-17", "Statement": [allowed]})


class Filler:
    """A client that fills a running site, and notes in `recording` what a later release must find there."""

    def __init__(self, site: Site, commit: Commit, recording: Recording) -> None:
        self._site = site
        self._has = commit.has
        self._recording = recording
        self._s3 = site.s3_client()
        self._reads: list[tuple[Read, int]] = []
        self._part_bytes = 1000 if commit.has(Capability.SMALL_PARTS) else 5 * 2**20

    def cluster(self) -> None:
        """Fill the site `cluster`."""
        self._everything(volume_bytes=2**17)
        assert self._site.stop("n3") == 0  # so that its write-ahead log is short when it is killed
        self._site.start("n3")
        self._put("photos", "two-parts", text("two-parts", 8 * 2**20 + 1000))
        if self._has(Capability.ERASURE_CODING):
            self._bucket("coded")
            self._objects("coded")
        self._listings()
        if self._has(Capability.ADMIN_API):
            for node in self._site.names:
                self._site.call(f"POST {ADMIN}/nodes/{node}/heal", {})
        self._record_responses()

    def single(self) -> None:
        """Fill the site `single`."""
        self._everything(volume_bytes=8192)  # the checkpoint encrypts them
        if self._has(Capability.ENCRYPTION):  # only here, because its ciphertext does not compress
            self._put("photos", "sse-s3/large", text("sse-s3/large"), **encrypting.WRITING["sse-s3"])
            self._read("GET /photos/sse-s3/large", 206, headers={"range": "bytes=65000-66000"})
        if self._has(Capability.LOG_TIER):
            self._bucket("logged")
            self._objects("logged")
            self._encrypted("logged")
            wait_until(lambda: (log := self._site.call(f"GET {ADMIN}/log"))["hwm"] == log["last"], "the log is shipped")
        self._listings()
        self._record_responses()
        self._checkpoint()

    def tiered(self, origin: Moto) -> None:
        """Fill the site `tiered`, whose origins are the buckets of `origin`."""
        exclusive = {"photos": "default"}
        self._bucket("photos")
        if self._has(Capability.ATTACHED_ORIGINS):
            self._shared(origin)
            for name in ("through", "back"):
                origin.client.put_object(Bucket=name, Key="site/foreign", Body=b"foreign", Metadata={"by": "another"})
                self._attach(name, origin, f"write_{name}")
                self._object_reads(name, "foreign")
                exclusive[name] = name
        for bucket in exclusive:
            self._objects(bucket)
            self._encrypted(bucket)
            self._put(
                bucket,
                "evicted",
                text(f"evicted from {bucket}", CACHE_BYTES + 1 if bucket == "photos" else LARGE_BYTES),
            )
            self._versions(bucket)
        if self._has(Capability.OBJECT_LOCK):
            self._bucket("locked", ObjectLockEnabledForBucket=True)
            self._locks("locked")
            if self._has(Capability.ATTACHED_ORIGINS):
                self._s3.put_object_lock_configuration(
                    Bucket="back", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"}
                )
                self._locks("back")
        self._listings()
        self._wait_until_shipped(exclusive)
        self._record_responses()
        self._checkpoint()
        for bucket in exclusive:
            wait_until(lambda bucket=bucket: self._evict(bucket), f"{bucket}/evicted is still on a disk", every_s=0.5)
        if self._has(Capability.ATTACHED_ORIGINS):
            assert self._site.send("GET /shared/large").status == 200
            wait_until(lambda: self._site.call(f"GET {ADMIN}/buckets/shared/cache")["cached_bytes"] >= 200_000)
        self._unshipped(origin, exclusive)

    def _everything(self, volume_bytes: int) -> None:
        self._bucket("photos")
        self._objects("photos")
        self._encrypted("photos")
        self._upload("photos")
        self._native()
        self._bucket("history")
        self._versions("history")
        self._bucket_settings()
        self._acls()
        if self._has(Capability.OBJECT_LOCK):
            self._bucket("locked", ObjectLockEnabledForBucket=True)
            self._locks("locked")
        if self._has(Capability.IAM):
            self._identities()
        if self._has(Capability.VOLUMES):
            self._volumes(volume_bytes)
        if self._has(Capability.TABLES):
            self._tables()
            self._shares()

    def _objects(self, bucket: str) -> None:
        self._put(bucket, "small", b"small", **DESCRIBED)
        self._put(bucket, "empty", b"")
        self._put(bucket, "large", text("large"), **DESCRIBED)
        self._read(f"GET /{bucket}/large", 206, headers={"range": "bytes=65000-66000"})
        self._put(bucket, "folder/ünïcode & space+%", b"an awkward key")
        for algorithm in ("CRC32", "CRC32C", "SHA1", "SHA256"):
            self._put(bucket, f"checksums/{algorithm}", algorithm.encode(), ChecksumAlgorithm=algorithm)
        self._s3.put_object(Bucket=bucket, Key="overwritten", Body=text("first"))
        self._put(bucket, "overwritten", b"second")
        self._s3.put_object_tagging(Bucket=bucket, Key="overwritten", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
        self._s3.put_object(Bucket=bucket, Key="deleted", Body=b"deleted")
        self._s3.delete_object(Bucket=bucket, Key="deleted")
        self._read(f"GET /{bucket}/deleted", 404)
        self._s3.copy_object(Bucket=bucket, Key="copied", CopySource=f"{bucket}/large")
        self._object_reads(bucket, "copied")
        parts = {1: text("part 1", max(self._part_bytes, LARGE_BYTES)), 2: b"part 2"}
        encrypting.upload(self._s3, {"Bucket": bucket, "Key": "multipart"}, "plain", parts)
        self._object_reads(bucket, "multipart")
        self._read(f"GET /{bucket}/multipart?partNumber=2", 206)
        self._read(f"GET /{bucket}/small", 403, by="bob")
        self._read(f"GET /{bucket}/small", 403, by="anonymous")

    def _encrypted(self, bucket: str) -> None:
        if not self._has(Capability.ENCRYPTION):
            return
        for mode in encrypting.ENCRYPTED:
            headers = CUSTOMER_HEADERS if mode == "sse-c" else {}
            self._put(bucket, f"{mode}/small", mode.encode(), headers, **encrypting.WRITING[mode])
            at = {"Bucket": bucket, "Key": f"{mode}/multipart"}
            encrypting.upload(self._s3, at, mode, {1: text(mode, 200), 2: b"part 2"})
            self._object_reads(bucket, at["Key"], headers)
        self._read(f"GET /{bucket}/sse-c/small", 400)
        self._s3.copy_object(
            Bucket=bucket, Key="sse-s3/copied", CopySource=f"{bucket}/sse-s3/small", **encrypting.WRITING["sse-s3"]
        )
        self._object_reads(bucket, "sse-s3/copied")

    def _upload(self, bucket: str) -> None:
        modes = ("plain", "sse-s3") if self._has(Capability.ENCRYPTION) else ("plain",)
        for mode in modes:
            at = {"Bucket": bucket, "Key": f"unfinished/{mode}"}
            upload_id = self._s3.create_multipart_upload(**at, **encrypting.WRITING[mode])["UploadId"]
            line, repeats = "a part.\n", (max(self._part_bytes, LARGE_BYTES) if mode == "plain" else 200) // 8
            etag = self._s3.upload_part(**at, UploadId=upload_id, PartNumber=1, Body=line * repeats)["ETag"]
            self._recording.uploads.append(Upload(bucket, at["Key"], upload_id, etag, line, repeats))
            self._document(f"GET /{bucket}/{at['Key']}?uploadId={quote(upload_id)}", is_recoverable=False)
        self._document(f"GET /{bucket}?uploads", is_recoverable=False)

    def _native(self) -> None:
        """Write through the native API, to paths that belong to no bucket."""
        for path, body in (("native/small", b"native"), ("native/large", text("native")), ("top", b"no slash")):
            self._send(f"PUT {BLOBS}/{path}", body, {"content-type": "text/plain", "x-amberio-write-id": "first"})
            self._read(f"GET {BLOBS}/{path}", by="root")
        for body in (b"first", b"second"):
            version = self._send(f"PUT {BLOBS}/native/versioned?versioned=true", body)["version"]
            self._read(f"GET {BLOBS}/native/versioned?version={version}", by="root")
        self._read(f"GET {BLOBS}/photos/small", by="root")
        self._document(f"GET {BLOBS}?prefix=native%2F", by="root")

    def _versions(self, bucket: str) -> None:
        self._s3.put_object(Bucket=bucket, Key="versioned", Body=b"from before versioning")
        self._object_reads(bucket, "versioned", version="null")
        self._s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
        self._document(f"GET /{bucket}?versioning")
        for number in range(VERSIONS):
            body = text(f"version {number}", LARGE_BYTES if number == 1 else 20)
            tags = {"Tagging": f"number={number}", "Metadata": {"number": str(number)}}
            version = self._s3.put_object(Bucket=bucket, Key="versioned", Body=body, **tags)["VersionId"]
            if number == 2:
                self._s3.delete_object(Bucket=bucket, Key="versioned", VersionId=version)
                self._read(f"GET /{bucket}/versioned?versionId={version}", 404)
            elif number < 2:
                self._object_reads(bucket, "versioned", version=version)
            else:
                self._read(f"GET /{bucket}/versioned?versionId={version}")
            if number == 3:
                marker = self._s3.delete_object(Bucket=bucket, Key="versioned")["VersionId"]
                self._read(f"GET /{bucket}/versioned?versionId={marker}", 405)
        self._object_reads(bucket, "versioned")
        self._put(bucket, "hidden", b"below a delete marker", is_by_version=True)
        self._s3.delete_object(Bucket=bucket, Key="hidden")
        self._read(f"GET /{bucket}/hidden", 404)
        if self._has(Capability.ENCRYPTION):
            for number, mode in enumerate(encrypting.ENCRYPTED * 4):
                at = {"Bucket": bucket, "Key": "encrypted-versions", **encrypting.WRITING[mode]}
                version = self._s3.put_object(**at, Body=b"version %d" % number)["VersionId"]
                headers = CUSTOMER_HEADERS if mode == "sse-c" else {}
                self._read(f"GET /{bucket}/encrypted-versions?versionId={version}", headers=headers)

    def _locks(self, bucket: str) -> None:
        until = {"ObjectLockRetainUntilDate": FAR_FUTURE}
        locks: dict[str, dict[str, Any]] = {
            "compliance": {"ObjectLockMode": "COMPLIANCE", **until},
            "governance": {"ObjectLockMode": "GOVERNANCE", **until},
            "held": {"ObjectLockLegalHoldStatus": "ON"},
            "held-and-encrypted": {"ObjectLockLegalHoldStatus": "ON", **encrypting.WRITING["sse-s3"]},
            "retained-later": {},
            "retained-and-buried": {"ObjectLockMode": "COMPLIANCE", **until},
        }
        for key, lock in locks.items():
            version = self._put(bucket, key, key.encode(), is_by_version=True, ChecksumAlgorithm="CRC32", **lock)
            if not lock:
                retention = {"Mode": "COMPLIANCE", "RetainUntilDate": FAR_FUTURE}
                self._s3.put_object_retention(Bucket=bucket, Key=key, Retention=retention)
            subresource = "legal-hold" if key.startswith("held") else "retention"
            self._document(f"GET /{bucket}/{key}?{subresource}&versionId={version}")
            self._read(f"DELETE /{bucket}/{key}?versionId={version}", 403)
        for number in range(VERSIONS // 2):
            self._s3.put_object(Bucket=bucket, Key="retained-and-buried", Body=b"%d" % number)
        rule = {"DefaultRetention": {"Mode": "GOVERNANCE", "Years": 90}}
        self._s3.put_object_lock_configuration(
            Bucket=bucket, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule}
        )
        self._document(f"GET /{bucket}?object-lock")

    def _bucket_settings(self) -> None:
        s3, at = self._s3, {"Bucket": "settings"}
        self._bucket("settings")
        self._allow_public_access("settings")
        self._put("settings", "open/page", b"open to all")
        s3.put_bucket_policy(**at, Policy=policy("s3:GetObject", resource="settings/open/*", Principal="*"))
        self._read("GET /settings/open/page", by="anonymous")
        cors = {"AllowedOrigins": ["https://example.com"], "AllowedMethods": ["GET"], "MaxAgeSeconds": 60}
        s3.put_bucket_cors(**at, CORSConfiguration={"CORSRules": [cors]})
        preflight = {"origin": "https://example.com", "access-control-request-method": "GET"}
        self._read("OPTIONS /settings/open/page", by="anonymous", headers=preflight)
        s3.put_bucket_tagging(**at, Tagging={"TagSet": [{"Key": "team", "Value": "a"}]})
        s3.put_bucket_versioning(**at, VersioningConfiguration={"Status": "Enabled"})
        s3.put_bucket_versioning(**at, VersioningConfiguration={"Status": "Suspended"})
        subresources = ["policy", "policyStatus", "cors", "tagging", "versioning", "location", "acl"]
        if self._has(Capability.BUCKET_RULES):
            unused = {"Status": "Enabled", "Filter": {"Prefix": "unused/"}}
            lifecycle = {"ID": "old", "Expiration": {"Days": 30}, "NoncurrentVersionExpiration": {"NoncurrentDays": 7}}
            s3.put_bucket_lifecycle_configuration(**at, LifecycleConfiguration={"Rules": [unused | lifecycle]})
            s3.put_bucket_website(**at, WebsiteConfiguration={"IndexDocument": {"Suffix": "index.html"}})
            queue = {
                "Id": "new",
                "QueueArn": "arn:aws:sqs:us-east-1:000000000000:events",
                "Events": ["s3:ObjectCreated:*"],
                "Filter": {"Key": {"FilterRules": [{"Name": "prefix", "Value": "unused/"}]}},
            }
            s3.put_bucket_notification_configuration(**at, NotificationConfiguration={"QueueConfigurations": [queue]})
            subresources += ["lifecycle", "website", "notification"]
            rule = {
                "ID": "copy",
                "Status": "Enabled",
                "Prefix": "unused/",
                "Destination": {"Bucket": "arn:aws:s3:::logs"},
            }
            replication = {"Role": "arn:aws:iam:::role/offsite", "Rules": [rule]}
            s3.put_bucket_replication(Bucket="history", ReplicationConfiguration=replication)
            self._document("GET /history?replication")
            s3.create_bucket(Bucket="logs")  # it is never listed, because reads add to it
            logging = {"LoggingEnabled": {"TargetBucket": "logs", "TargetPrefix": "settings/"}}
            s3.put_bucket_logging(**at, BucketLoggingStatus=logging)
            subresources.append("logging")
        if self._has(Capability.ENCRYPTION):
            encrypting.encrypt_by_default(s3, "settings", encrypting.KMS["SSEKMSKeyId"])
            self._put("settings", "encrypted-by-default", b"secret")
            subresources.append("encryption")
        if self._has(Capability.ADMIN_API):
            self._site.call(f"PUT {ADMIN}/buckets/settings/quota", {"bytes_max": 2**30, "objects_max": 1000})
            self._document(f"GET {ADMIN}/buckets/settings/usage", by="root", omitted=("measured_ms",))
            self._site.call(f"PUT {ADMIN}/limits/bob", {"requests_per_s": 1000})
            self._document(f"GET {ADMIN}/limits", by="root")
        for subresource in subresources:
            self._document(f"GET /settings?{subresource}")

    def _allow_public_access(self, bucket: str) -> None:
        if self._has(Capability.GRANTS):
            self._s3.delete_public_access_block(Bucket=bucket)

    def _acls(self) -> None:
        self._bucket("granted", **({"ObjectOwnership": "ObjectWriter"} if self._has(Capability.GRANTS) else {}))
        self._allow_public_access("granted")
        self._put("granted", "public", b"public", ACL="public-read")
        self._read("GET /granted/public", by="anonymous")
        self._put("granted", "private", b"private")
        self._read("GET /granted/private", 403, by="anonymous")
        for key in ("by-policy", "denied-by-policy"):
            self._put("granted", key, key.encode(), ACL="public-read" if key.startswith("denied") else "private")
        of_bob = {"Action": "s3:GetObject", "Principal": {"AWS": [self._site.keys["bob"][0]]}}
        statements = [
            {"Effect": "Allow", "Resource": "arn:aws:s3:::granted/by-policy", **of_bob},
            {"Effect": "Deny", "Resource": "arn:aws:s3:::granted/denied-by-policy", **of_bob},
        ]
        self._s3.put_bucket_policy(
            Bucket="granted", Policy=json.dumps({"Version": "2012-10-17", "Statement": statements})
        )
        self._read("GET /granted/by-policy", by="bob")
        self._read("GET /granted/denied-by-policy", 403, by="bob")
        self._s3.put_bucket_acl(Bucket="granted", ACL="public-read")
        self._document("GET /granted?acl")
        self._document("GET /granted?list-type=2", by="anonymous")
        if self._has(Capability.GRANTS):
            bob = self._site.s3_client("bob").list_buckets()["Owner"]["ID"]
            self._put("granted", "for-bob", b"for bob", GrantRead=f"id={bob}")
            self._read("GET /granted/for-bob", by="bob")
            self._document("GET /granted?ownershipControls")
            self._s3.put_public_access_block(Bucket="photos", PublicAccessBlockConfiguration={"BlockPublicAcls": True})
            self._document("GET /photos?publicAccessBlock")

    def _identities(self) -> None:
        """Create the user carol, who may read one object by each kind of policy, and has a second, inactive key."""
        carol, group, role = {"UserName": "carol"}, {"GroupName": "readers"}, {"RoleName": "auditor"}
        user = self._iam("CreateUser", **carol, **{"Tags.member.1.Key": "team", "Tags.member.1.Value": "a"})["User"]
        self._iam("PutUserPolicy", **carol, PolicyName="own", PolicyDocument=_reading("small"))
        self._iam("CreateGroup", **group)
        self._iam("AddUserToGroup", **carol, **group)
        self._iam("PutGroupPolicy", **group, PolicyName="shared", PolicyDocument=_reading("large"))
        created = self._iam("CreatePolicy", PolicyName="managed", PolicyDocument=_reading("copied"))
        managed = {"PolicyArn": created["Policy"]["Arn"]}
        self._iam("CreatePolicyVersion", **managed, PolicyDocument=_reading("empty"), SetAsDefault="true")
        self._iam("AttachUserPolicy", **carol, **managed)
        trust = {"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": user["Arn"]}}
        trusting = json.dumps({"Version": "2012-10-17", "Statement": [trust]})
        role_arn = self._iam("CreateRole", **role, AssumeRolePolicyDocument=trusting)["Role"]["Arn"]
        self._iam("PutRolePolicy", **role, PolicyName="audit", PolicyDocument=_reading("*"))
        for caller in ("carol", "carol-inactive"):
            key = self._iam("CreateAccessKey", **carol)["AccessKey"]
            self._site.keys[caller] = key["AccessKeyId"], key["SecretAccessKey"]
        self._iam("UpdateAccessKey", **carol, AccessKeyId=key["AccessKeyId"], Status="Inactive")
        for name, status in (("small", 200), ("large", 200), ("empty", 200), ("copied", 403)):
            self._read(f"GET /photos/{name}", status, by="carol")
        self._read("GET /photos/small", 403, by="carol-inactive")
        for action, parameters in {
            **{action: {} for action in ("ListUsers", "ListGroups", "ListRoles")},
            **dict.fromkeys(("GetUser", "ListUserTags", "ListAccessKeys", "ListAttachedUserPolicies"), carol),
            "GetUserPolicy": carol | {"PolicyName": "own"},
            "GetGroup": group,
            "GetGroupPolicy": group | {"PolicyName": "shared"},
            "GetRole": role,
            "GetRolePolicy": role | {"PolicyName": "audit"},
            "GetPolicy": managed,
            "ListPolicyVersions": managed,
            "GetPolicyVersion": managed | {"VersionId": "v1"},
        }.items():
            self._document("POST /", body=urlencode({"Action": action, **parameters}), headers=JSON_FORM)
        assume = urlencode({"Action": "AssumeRole", "RoleArn": role_arn, "RoleSessionName": "audit"})
        self._document("POST /", by="carol", body=assume, headers=JSON_FORM, omitted=("Credentials",))

    def _volumes(self, first_bytes: int) -> None:
        def write(volume: str, start: int, size_bytes: int) -> None:
            content = base64.b64encode(text(f"{volume} at {start}", size_bytes)).decode()
            piece = {"start": start, "end": start + size_bytes, "content": content}
            self._site.call(f"POST {ADMIN}/volumes/{volume}/delta", {"pieces": [piece]})

        self._site.call(f"PUT {ADMIN}/volumes/data", {"size_bytes": VOLUME_BYTES})
        write("data", 0, first_bytes)
        self._site.call(f"PUT {ADMIN}/volumes/data/snapshots/monday", {})
        write("data", 4096, 4096)
        self._site.call(f"PUT {ADMIN}/volumes/data/snapshots/tuesday", {})
        write("data", 2**19, 512)
        self._site.call(f"POST {ADMIN}/volumes/data/snapshots/monday/clone", {"name": "copy"})
        write("copy", 8192, 512)
        for export in ("data", "data@monday", "data@tuesday", "copy"):
            self._read(f"NBD {export}")
        # `used_bytes` is as of a volume's last checkpoint, and `node` is set while a client is connected
        self._document(f"GET {ADMIN}/volumes", by="root", omitted=("used_bytes", "node"))
        self._document(f"GET {ADMIN}/volumes/data/snapshots", by="root")
        self._document(f"GET {ADMIN}/volumes/data/snapshots/tuesday/delta?since=monday", by="root")

    def _tables(self) -> None:
        self._bucket("lake")
        key, secret = self._site.keys["alice"]
        storage = {"s3.endpoint": self._site.url(), "s3.region": "us-east-1"}
        storage |= {"s3.access-key-id": key, "s3.secret-access-key": secret}
        url = f"{self._site.url()}/iceberg"
        oauth = {"credential": f"{key}:{secret}", "oauth2-server-uri": f"{url}/v1/oauth/tokens"}
        catalog = RestCatalog("lake", uri=url, warehouse="lake", **oauth, **storage)
        catalog.create_namespace("sales", {"team": "a"})
        rows = pyarrow.table({"id": [1, 2], "region": ["EU", "US"]})
        table = catalog.create_table("sales.orders", rows.schema)
        table.append(rows)
        table.append(rows)
        catalog.create_table("sales.draft", rows.schema)
        catalog.rename_table("sales.draft", "sales.renamed")
        for path in ("", "/sales", "/sales/tables", "/sales/tables/orders", "/sales/tables/renamed"):
            self._document(f"GET /iceberg/v1/lake/namespaces{path}", omitted=("config", "storage-credentials"))
        for entry in self._s3.list_objects_v2(Bucket="lake")["Contents"]:
            self._read(f"GET /lake/{quote(entry['Key'])}")

    def _shares(self) -> None:
        admin = f"{ADMIN}/delta-sharing"
        self._site.call(f"POST {admin}/shares", {"name": "partners"})
        table = {"schema": "sales", "name": "orders", "source": "lake.sales.orders", "history": True}
        self._site.call(f"POST {admin}/shares/partners/tables", table)
        longest = {"name": "acme", "shares": ["partners"], "lifetime_s": 3650 * 86_400}
        token = self._site.call(f"POST {admin}/recipients", longest)["bearerToken"]
        (recipient,) = self._site.call(f"GET {admin}/recipients")
        self._document(f"GET {admin}/shares", by="root")
        self._document(f"GET {admin}/recipients", by="root")
        headers = {"authorization": f"Bearer {token}", "content-type": "application/json"}
        as_recipient: dict[str, Any] = {"by": "anonymous", "headers": headers, "expires_ms": recipient["expires_ms"]}
        share = "/delta-sharing/v1/shares/partners"
        self._document(f"GET {share}/all-tables", **as_recipient)
        query = f"POST {share}/schemas/sales/tables/orders/query"
        self._document(query, body="{}", omitted=("url", "expirationTimestamp"), **as_recipient)

    def _attach(self, bucket: str, origin: Moto, mode: str) -> None:
        self._bucket(bucket)
        location = {"url": f"s3://{bucket}/site", "endpoint_url": origin.url, "addressing": "path", **ORIGIN_KEY}
        # moto ignores the conditions of CompleteMultipartUpload
        unsafe = {} if mode == "shared" else {"accepts_ignored_conditions": True}
        self._site.call(f"PUT {ADMIN}/buckets/{bucket}/origin", {**location, "mode": mode, **unsafe})
        wait_until(lambda: not self._site.call(f"GET {ADMIN}/buckets/{bucket}/cache").get("transfer"), every_s=0.2)

    def _shared(self, origin: Moto) -> None:
        bodies = {"small": b"shared", "large": text("shared", 200_000), "pinned/small": b"pinned"}
        for key, body in bodies.items():
            origin.client.put_object(Bucket="shared", Key=f"site/{key}", Body=body, Metadata={"by": "another"})
        self._attach("shared", origin, "shared")
        self._site.call(f"POST {ADMIN}/buckets/shared/cache/pin", {"prefix": "pinned/"})
        self._s3.put_object(Bucket="shared", Key="written", Body=b"written through the cache")
        for key in (*bodies, "written"):
            self._read(f"GET /shared/{key}", omitted=("age", "x-cache", "x-amberio-cache"))

    def _wait_until_shipped(self, exclusive: Mapping[str, str]) -> None:
        for bucket in exclusive.keys() - {"photos"}:
            cursor = None
            while cursor := (step := self._flush(bucket, cursor))["next_cursor"]:
                assert not step["failed"], step
            assert not step["failed"], step
        index = "GET /_/api/v1/archive/index?prefix="
        for bucket in ("photos", "locked"):
            wait_until(
                lambda bucket=bucket: all(each["is_archived"] for each in self._site.call(index + bucket)["items"]),
                f"{bucket} is not shipped",
                every_s=0.2,
            )

    def _flush(self, bucket: str, cursor: str | None) -> Any:
        return self._site.call(f"POST {ADMIN}/buckets/{bucket}/origin/flush", {"cursor": cursor})

    def _unshipped(self, origin: Moto, exclusive: Mapping[str, str]) -> None:
        """Write objects in write-back mode, while the origin fails every write."""
        origin.trouble = lambda request: None if request["REQUEST_METHOD"] in ("GET", "HEAD") else "throttle"
        for bucket in sorted(exclusive.keys() - {"through"}):
            # These are kept for shipping, and some are spilled. After an upgrade from an earlier release, a key that
            # has returned is not shipped for 15 minutes, because a late delete could still remove it.
            for number in range(7 if self._has(Capability.ORDERED_SHIPPING) else 0):
                self._s3.put_object(Bucket=bucket, Key="unshipped/small", Body=b"replaced %d" % number)
                self._s3.delete_object(Bucket=bucket, Key="unshipped/small")
            for key, body in (("unshipped/small", b"unshipped"), ("unshipped/large", text(f"unshipped in {bucket}"))):
                self._s3.put_object(Bucket=bucket, Key=key, Body=body)
                self._read(f"GET /{bucket}/{key}", is_recoverable=False)
                prefix = "photos" if bucket == "photos" else "site"
                self._recording.unshipped.append((exclusive[bucket], f"{prefix}/{key}"))
            # the lists that were recorded before these writes are what a recovered site must show
            self._recording.lists_before_backlog += self._forget_lists(bucket)
            self._list(bucket, is_recoverable=False)
        self._record_responses()

    def _forget_lists(self, bucket: str) -> list[tuple[Read, Response]]:
        lines = _list_lines(bucket)
        responses = self._recording.responses
        self._recording.responses = [each for each in responses if each[0].line not in lines or each[0].by != "alice"]
        return [each for each in responses if each not in self._recording.responses]

    def _evict(self, bucket: str) -> bool:
        """Ask for the eviction of a bucket's object `evicted`, and return whether at most the cache has its body."""
        if bucket != "photos":  # at the default origin, the object is evicted because it is larger than the cache
            self._site.call(f"POST {ADMIN}/buckets/{bucket}/cache/evict", {"prefix": "evicted"})
        body = text(f"evicted from {bucket}", 100)
        files = read_files(self._site.root / "disks")
        return not any(body in content for file, content in files.items() if "/cache-n1" not in str(file))

    def _checkpoint(self) -> None:
        if self._has(Capability.CHECKPOINTS):
            self._site.call(f"POST {ADMIN}/recovery/checkpoint", {})
            self._recording.has_checkpoint = True

    def _listings(self) -> None:
        self._document("GET /")
        for bucket in self._recording.buckets:
            self._list(bucket)

    def _list(self, bucket: str, is_recoverable: bool = True) -> None:
        for line in _list_lines(bucket)[: 2 if bucket == "shared" else None]:  # a shared bucket has no versions
            self._document(line, is_recoverable=is_recoverable)

    def _bucket(self, bucket: str, **options: object) -> None:
        self._s3.create_bucket(Bucket=bucket, **options)
        self._recording.buckets.append(bucket)

    def _put(
        self,
        bucket: str,
        key: str,
        body: bytes,
        headers: Mapping[str, str] | None = None,
        is_by_version: bool = False,
        **options: object,
    ) -> str:
        """Write an object, note the reads that show it, and return its version id if these reads name it.

        `headers` are sent with the reads, and `options` are further arguments of boto3's `put_object`.
        """
        response = self._s3.put_object(Bucket=bucket, Key=key, Body=body, **options)
        version = response["VersionId"] if is_by_version else ""
        self._object_reads(bucket, key, headers, version)
        return str(version)

    def _object_reads(self, bucket: str, key: str, headers: Mapping[str, str] | None = None, version: str = "") -> None:
        def line(*parameters: str) -> str:
            query = "&".join((*parameters, *([f"versionId={version}"] if version else [])))
            return f"GET /{bucket}/{quote(key)}?{query}".removesuffix("?")

        self._read(line(), headers={**(headers or {}), "x-amz-checksum-mode": "ENABLED"})
        attributes = {"x-amz-object-attributes": "ETag,Checksum,ObjectParts,StorageClass,ObjectSize"}
        self._document(line("attributes"), headers={**(headers or {}), **attributes})
        self._document(line("tagging"))
        self._document(line("acl"))

    def _read(self, line: str, status: int = 200, **fields: Any) -> None:
        self._reads.append((Read(line, **fields), status))

    def _document(self, line: str, **fields: Any) -> None:
        self._read(line, is_document=True, **fields)

    def _record_responses(self) -> None:
        responses = [(read, response_to(read, self._site), status) for read, status in self._reads]
        wrong = [
            f"{read}: {response}, not {status}" for read, response, status in responses if response["status"] != status
        ]
        assert not wrong, "\n".join(wrong)
        self._recording.responses += [(read, response) for read, response, _ in responses]
        self._reads.clear()

    def _send(self, line: str, body: bytes, headers: Mapping[str, str] | None = None, by: str = "root") -> Any:
        reply = self._site.send(line, body, by, headers)
        assert reply.status < 300, (line, reply)
        return reply.json

    def _iam(self, action: str, **parameters: str) -> Any:
        return self._send("POST /", urlencode({"Action": action, **parameters}).encode(), JSON_FORM, "alice")


def _reading(key: str) -> str:
    return policy("s3:GetObject", resource=f"photos/{key}")


def _list_lines(bucket: str) -> list[str]:
    return [f"GET /{bucket}?{query}" for query in ("list-type=2&fetch-owner=true", "delimiter=%2F", "versions")]
