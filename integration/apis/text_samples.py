"""A usual request for each operation of each HTTP interface, with a variant for each of its text fields.

The fields come from the server's tables of operations and its declared structures, and for IAM from AWS's model. Only
the usual values, and the bodies whose types no table names, are written here.
"""

import base64
import hmac
import json
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

import botocore.session
import msgspec
from msgspec import inspect

from impl.access.names import canonical_user_id, iam_arn
from impl.api.admin.endpoints import PREFIX as ADMIN
from impl.api.iam.api import SERVICES
from impl.api.s3.operations import OPERATIONS as S3_OPERATIONS
from impl.components.lakehouse.delta_sharing import api as sharing
from impl.components.lakehouse.delta_sharing.queries import Query
from impl.components.lakehouse.iceberg.api import OPERATIONS as ICEBERG_OPERATIONS
from impl.server.components import ADMIN_ENDPOINTS
from integration.lakehouse.appends import SCHEMA
from integration.support.operations import BUCKET, CONTROL, KEY, routes
from integration.support.packages import ROOT

LAKE, CACHE = "lake", "cache"
"""The buckets of the catalog and of the admin API. The other interfaces use BUCKET."""

Tree = Any
"""Nested dicts and lists, whose leaves are the fields of a request."""
Place = tuple[str | int, ...]
"""The keys and indices that lead to a field in a tree."""


class Sent(NamedTuple):
    method: str
    target: str
    body: bytes
    headers: dict[str, bytes]


@dataclass(frozen=True)
class Sample:
    """The usual request of one operation.

    `usual` may have the parts "path" (the variables of `url`), "query", "headers" and "body". `more` has the optional
    fields, each in a tree that is merged into `usual`. A `$NAME` in a value stands for an id that the node has chosen.
    """

    name: str
    method: str
    url: str
    usual: Tree
    more: list[Tree] = field(default_factory=list)
    encode: Callable[[Tree], bytes] = msgspec.json.encode

    def fields(self) -> dict[Place, Tree]:
        """Return a request that has the field, for each text field of the operation."""
        trees = [self.usual, *(_merged(self.usual, each) for each in self.more)]
        return {place: tree for tree in reversed(trees) for place in _places(tree)}

    def sent(self, tree: Tree) -> Sent:
        path = self.url.format_map({name: quote(str(value)) for name, value in tree.get("path", {}).items()})
        query = urlencode(tree.get("query", {}), quote_via=quote)
        headers = {quote(name): str(value).encode() for name, value in tree.get("headers", {}).items()}
        body = self.encode(tree["body"]) if "body" in tree else b""
        return Sent(self.method, f"{path}?{query}" if query else path, body, headers)


class Document(dict[str, Any]):
    """A JSON document that is sent as a text, such as a policy in a form. Its own texts are fields too."""

    def __str__(self) -> str:
        return json.dumps(self, ensure_ascii=False)


def changed(tree: Tree, place: Place, change: Callable[[str], str]) -> Tree:
    """Return a copy of a tree in which one field is changed. The step "(key)" adds a changed key to a dict."""
    if not place:
        return change(tree if isinstance(tree, str) else json.dumps(tree))
    step, copy = place[0], type(tree)(tree)
    if step == "(key)":
        first = next(iter(copy))
        copy[change(first)] = copy[first]
    else:
        copy[step] = changed(tree[step], place[1:], change)
    return copy


def filled(tree: Tree, ids: Mapping[str, str]) -> Tree:
    """Return a copy of a tree in which each `$NAME` is replaced by its id."""
    if isinstance(tree, dict):
        return type(tree)({name: filled(value, ids) for name, value in tree.items()})
    if isinstance(tree, list):
        return [filled(value, ids) for value in tree]
    return re.sub(r"\$([A-Z]+)", lambda name: ids[name[1]], tree) if isinstance(tree, str) else tree


def _places(tree: Tree, place: Place = ()) -> Iterator[Place]:
    if isinstance(tree, dict | list):
        for step, child in tree.items() if isinstance(tree, dict) else enumerate(tree):
            yield from _places(child, (*place, step))
        if isinstance(tree, dict) and tree and place and place[-1] in _MAPS:
            yield *place, "(key)"
    else:
        yield place


def _merged(tree: Tree, other: Tree) -> Tree:
    if isinstance(tree, dict) and isinstance(other, dict):
        return type(tree)(other | {name: _merged(value, other.get(name, value)) for name, value in tree.items()})
    return other if isinstance(other, dict | list) else tree


def _optional(part: str, names: Any) -> list[Tree]:
    return [{part: {name: _usual(name)}} for name in sorted(names)]


def _in_source(pattern: str, folder: str) -> set[str]:
    """Return the matches of a pattern in the server's code: the names of inputs that no table lists."""
    files = (file for file in (ROOT / folder).rglob("*.py") if "tests" not in file.relative_to(ROOT).parts)
    return {name for file in files for name in re.findall(pattern, file.read_text(encoding="utf-8"))}


# -- usual values

_MAPS = frozenset({"headers", "query", "properties", "updates", "tags", "registers", "Condition", "StringLike"})
"""The fields in whose values the client also chooses the keys."""
_DATE, _ISO = "Wed, 21 Oct 2015 07:28:00 GMT", "2099-01-01T00:00:00Z"
_ACCOUNT = iam_arn("root", "root")


def _policy(**statement: object) -> Document:
    condition = {"StringLike": {"aws:UserAgent": "a*"}, "IpAddress": {"aws:SourceIp": "10.0.0.0/8"}}
    condition |= {"DateLessThan": {"aws:CurrentTime": _ISO}, "NumericLessThan": {"aws:EpochTime": "1"}}
    return Document(
        Version="2012-10-17", Statement=[{"Sid": "a", "Effect": "Deny", **statement, "Condition": condition}]
    )


_IDENTITY_POLICY = _policy(Action="s3:GetObject", Resource=f"arn:aws:s3:::{BUCKET}/*")
_BUCKET_POLICY = _policy(Principal={"AWS": _ACCOUNT}, Action="s3:GetObject", Resource=f"arn:aws:s3:::{BUCKET}/*")
_TRUST = Document(Statement=[{"Effect": "Allow", "Principal": {"AWS": _ACCOUNT}, "Action": "sts:AssumeRole"}])
_USUAL: dict[str, Any] = {
    name: value
    for names, value in {
        "bucket": BUCKET,
        "key": KEY,
        "path": f"{BUCKET}/{KEY}",
        "node node_id": "n1",
        "url": "file://$ROOT/origin",
        "OpenIDConnectProviderArn": iam_arn("root", "oidc-provider/issuer.example"),
        "disk": 9,
        "endpoint_url event_queue_url": "http://127.0.0.1:$PORT/a",
        "address": "127.0.0.1:$PORT",
        "networks": "127.0.0.0/8",
        "source": f"{LAKE}.a.a",
        "uploadId": "$UPLOAD",
        "size_bytes": 2**20,
        "range x-amz-copy-source-range": "bytes=0-1",
        "if-match if-none-match if-range x-amz-copy-source-if-match": '"a"',
        "if-modified-since if-unmodified-since x-amz-copy-source-if-modified-since date expires": _DATE,
        "x-amz-copy-source": f"/{BUCKET}/{KEY}",
        "x-amz-account-id": "root",
        "x-amz-object-attributes": "ETag",
        "x-amz-grant-read x-amz-grant-full-control": "id=a",
        "x-amz-tagging": "a=b",
        "cache-control": "max-age=1",
        "list-type": "2",
        "partNumber versionId version start end limit max-keys max-parts pageSize maxResults": "1",
        "timestamp startingTimestamp endingTimestamp Date x-amz-object-lock-retain-until-date": _ISO,
        "UserName GroupName RoleName RoleSessionName Name TenantName": "ab",
        "Path NewPath PathPrefix": "/a/",
        "Url": "https://issuer.example",
        "ActionNames": "s3:GetObject",
        "ResourceArns": f"arn:aws:s3:::{BUCKET}/{KEY}",
        "RoleArn": iam_arn("root", "role/ab"),
        "PolicySourceArn CallerArn": iam_arn("root", "user/ab"),
        "PolicyArn PermissionsBoundary arn": iam_arn("root", "policy/a"),
        "PolicyDocument Policy PolicyInputList PermissionsBoundaryPolicyInputList": _IDENTITY_POLICY,
        "ResourcePolicy": _BUCKET_POLICY,
        "AssumeRolePolicyDocument": _TRUST,
        "WebIdentityToken": "eyJhbGciOiJSUzI1NiJ9.e30.AAAA",
    }.items()
    for name in names.split()
}


def _usual(name: str, default: object = "a") -> Any:
    return _USUAL.get(name, default)


def _declared(schema: inspect.Type, name: str = "") -> list[Tree]:
    """Return values of a msgspec type: first one with only the required fields, and then one for each other field."""
    match schema:
        case inspect.Metadata():
            return _declared(schema.type, name)
        case inspect.UnionType():
            return [value for each in schema.types for value in _declared(each, name)]
        case inspect.StructType():
            values = {each.encode_name: _declared(each.type, each.encode_name) for each in schema.fields}
            required = {each.encode_name: values[each.encode_name][0] for each in schema.fields if each.required}
            return [required, *(required | {name: value} for name in values for value in values[name])]
        case inspect.DictType():
            return [{"a": value} for value in _declared(schema.value_type, name)]
        case inspect.CollectionType():
            return [[value] for value in _declared(schema.item_type, name)]
        case inspect.TupleType():
            return [[_declared(each, name)[0] for each in schema.item_types]]
        case inspect.LiteralType():
            return [schema.values[0]]
        case inspect.NoneType():
            return []
    scalars = {inspect.BoolType: False, inspect.IntType: 1, inspect.FloatType: 1, inspect.BytesType: "AAAA"}
    return [_usual(name, scalars.get(type(schema), "a"))]


def _variables(url: str, **given: str) -> dict[str, str]:
    return {name: given.get(name, _usual(name)) for name in re.findall(r"\{([\w-]+)\}", url)}


# -- S3

_TAGS = {"Tag": {"Key": "a", "Value": "b"}}
_ACL = "AccessControlPolicy", {"Owner": {"ID": canonical_user_id("root")}, "AccessControlList": {}}
_ENABLED = {"Status": "Enabled"}
_XML: dict[str, tuple[str, Tree]] = {
    "CreateBucket": ("CreateBucketConfiguration", {}),
    "PutBucketVersioning": ("VersioningConfiguration", _ENABLED),
    "PutBucketAcl": _ACL,
    "PutObjectAcl": _ACL,
    "PutPublicAccessBlock": ("PublicAccessBlockConfiguration", {}),
    "PutBucketOwnershipControls": ("OwnershipControls", {"Rule": {"ObjectOwnership": "ObjectWriter"}}),
    "PutBucketCors": ("CORSConfiguration", {"CORSRule": {"AllowedOrigin": "*", "AllowedMethod": "GET"}}),
    "PutBucketEncryption": (
        "ServerSideEncryptionConfiguration",
        {"Rule": {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms"}}},
    ),
    "PutBucketWebsite": ("WebsiteConfiguration", {"IndexDocument": {"Suffix": "a"}}),
    "PutBucketRequestPayment": ("RequestPaymentConfiguration", {"Payer": "BucketOwner"}),
    "PutBucketAccelerateConfiguration": ("AccelerateConfiguration", {"Status": "Suspended"}),
    "PutBucketTagging": ("Tagging", {"TagSet": _TAGS}),
    "PutObjectTagging": ("Tagging", {"TagSet": _TAGS}),
    "TagResource": ("TagResourceRequest", {"Tags": _TAGS}),
    "DeleteObjects": ("Delete", {"Object": {"Key": "a"}}),
    "SelectObjectContent": (
        "SelectObjectContentRequest",
        {
            "Expression": "SELECT * FROM S3Object s",
            "ExpressionType": "SQL",
            "InputSerialization": {"CSV": {"FileHeaderInfo": "NONE", "Comments": "#"}, "CompressionType": "NONE"},
            "OutputSerialization": {"CSV": {"QuoteFields": "ALWAYS", "FieldDelimiter": ","}},
        },
    ),
    "PutObjectLockConfiguration": ("ObjectLockConfiguration", {"ObjectLockEnabled": "Enabled"}),
    "PutObjectRetention": ("Retention", {"Mode": "GOVERNANCE", "RetainUntilDate": _ISO}),
    "PutObjectLegalHold": ("LegalHold", {"Status": "OFF"}),
    "PutBucketLifecycleConfiguration": (
        "LifecycleConfiguration",
        {"Rule": {**_ENABLED, "Filter": {}, "Expiration": {"Days": 9}}},
    ),
    "RestoreObject": ("RestoreRequest", {}),
    "PutBucketNotificationConfiguration": (
        "NotificationConfiguration",
        {"QueueConfiguration": {"Queue": "arn:aws:sqs:::a", "Event": "s3:ObjectCreated:*"}},
    ),
    "PutBucketLogging": ("BucketLoggingStatus", {"LoggingEnabled": {"TargetBucket": "logs", "TargetPrefix": "a"}}),
    "PutBucketReplication": (
        "ReplicationConfiguration",
        {"Role": "a", "Rule": {**_ENABLED, "Prefix": "", "Destination": {"Bucket": "arn:aws:s3:::logs"}}},
    ),
    "CompleteMultipartUpload": ("CompleteMultipartUpload", {"Part": {"PartNumber": 1, "ETag": '"a"'}}),
}
_FORM = {
    "key": "a${filename}",
    "filename": "a",
    "success_action_redirect": "http://a/a",
    "success_action_status": "201",
    "acl": "private",
    "tagging": "<Tagging><TagSet/></Tagging>",
    "content-type": "text/plain",
    "x-amz-meta-a": "a",
}
_CONDITIONS = [["starts-with", f"${name}", ""] for name in ("bucket", *_FORM)]
_FORM["policy"] = base64.b64encode(json.dumps({"expiration": _ISO, "conditions": _CONDITIONS}).encode()).decode()
_FORM["signature"] = base64.b64encode(hmac.digest(b"AKIAROOT-secret", _FORM["policy"].encode(), "sha1")).decode()
_FORM["awsaccesskeyid"] = "AKIAROOT"
_SIGNED_FORM = {
    "x-amz-algorithm": "AWS4-HMAC-SHA256",
    "x-amz-credential": "AKIAROOT/$DAY/us-east-1/s3/aws4_request",
    "x-amz-date": "$NOW",
    "x-amz-signature": "0" * 64,
    "x-amz-security-token": "a",
}


def _xml(root: str, tree: Tree) -> bytes:
    def element(name: str, value: Tree) -> ElementTree.Element:
        made = ElementTree.Element(name)
        if isinstance(value, dict):
            made.extend(element(*child) for child in value.items())
        else:
            made.text = str(value)
        return made

    return ElementTree.tostring(element(root, tree), "unicode").encode()


def _form(fields: Mapping[str, str]) -> bytes:
    start = "--b\r\nContent-Disposition: form-data; name="
    parts = (f'{start}"{name}"\r\n\r\n{value}\r\n' for name, value in fields.items() if name != "filename")
    return f'{"".join(parts)}{start}"file"; filename="{fields["filename"]}"\r\n\r\na\r\n--b--\r\n'.encode()


def _nested(path: str) -> Tree:
    name, _, below = path.partition("/")
    return {name: _nested(below) if below else _usual(name, "1")}


def s3() -> Iterator[Sample]:
    urls = {"service": "/", "bucket": "/{bucket}", "object": "/{bucket}/{key}", "control": CONTROL[: -len(BUCKET)]}
    urls["control"] += "{bucket}"
    for row in S3_OPERATIONS:
        method, level, sub_resource = row.place
        usual: Tree = {"path": _variables(urls[level]), "query": {}, "headers": {}}
        policies = (*row.inputs.harmless, *row.inputs.refused)
        names = {name.replace("*", "a") for name in row.inputs.honoured.union(*(each.names for each in policies))}
        elements = sorted(name for name in names if name[0].isupper() and ":" not in name)
        required = {f"?{sub_resource}", row.given} | (names & {"x-amz-account-id", "x-amz-object-attributes"})
        for name in required - {"", "?"} | (names & {"?partNumber"} if sub_resource == "uploadId" else set()):
            usual["query" if name[0] == "?" else "headers"][name.lstrip("?")] = _usual(name.lstrip("?"), "")
        more = _optional("query", (name[1:] for name in names if name[0] == "?"))
        more += _optional("headers", {name for name in names if name[0].islower()} - {"body", "content-length"})
        encode: Callable[[Tree], bytes] = lambda body: str(body).encode()  # noqa: E731
        if elements:
            root, usual["body"] = _XML[row.name]
            encode = partial(_xml, root)
            more += [{"body": _nested(path)} for path in elements]
        elif row.name == "PutBucketPolicy":
            usual["body"] = _BUCKET_POLICY
        elif row.name == "PostObject":
            usual["body"], encode = _FORM, _form
            usual["headers"]["content-type"] = "multipart/form-data; boundary=b"
            more.append({"body": _SIGNED_FORM})
        yield Sample(row.name, method, urls[level], usual, more, encode)


# -- IAM and STS

_TENANT_ACTIONS: dict[str, Tree] = {
    "CreateTenant": {"TenantName": "ab", "AcceptGrants": "true"},
    "UpdateTenant": {"TenantName": "ab", "Status": "Active"},
    "DeleteTenant": {"TenantName": "ab"},
    "ListTenants": {"Marker": "a"},
}


def _modelled(shape: Any, name: str, wire_name: str) -> list[dict[str, Any]]:
    """Return the form fields of values of a botocore shape, in the order of `_declared`."""
    if shape.type_name == "list":
        return _modelled(shape.member, name, f"{wire_name}.member.1")
    if shape.type_name != "structure":
        default = next(iter(shape.metadata.get("enum", ())), {"integer": 900, "boolean": "true"}.get(shape.type_name))
        return [{wire_name: _usual(name, default or "a")}]
    values = {each: _modelled(of, each, f"{wire_name}.{each}".lstrip(".")) for each, of in shape.members.items()}
    required = {key: value for each in shape.required_members for key, value in values[each][0].items()}
    return [required, *(required | value for each in values.values() for value in each)]


def iam() -> Iterator[Sample]:
    session = botocore.session.get_session()
    models = {service: session.get_service_model(service) for service in ("iam", "sts")}
    for action, service in SERVICES.items():
        if service in models:
            shape = models[service].operation_model(action).input_shape
            required, *more = _modelled(shape, "", "") if shape else [{}]
        else:
            required, more = _TENANT_ACTIONS[action], []
        usual = {"body": {"Action": action, **required}}
        bodies = [{"body": each} for each in (*more, {"Tenant": "ab"})]
        yield Sample(action, "POST", "/", usual, bodies, lambda form: urlencode(form).encode())


# -- the admin API, the catalog and Delta Sharing


_ADMIN_BODIES: dict[str, Tree] = {
    "AttachOrigin": {"url": "file://$ROOT/origin", "mode": "write_back"},
    "ChangeMembership": {"dry_run": True},
    "RestartNode": {"incarnation": 0},
}


def admin() -> Iterator[Sample]:
    for each in ADMIN_ENDPOINTS:
        path = _variables(each.path, bucket=CACHE)
        values = _declared(inspect.type_info(each.types["params"])) if "params" in each.types else [{}]
        if "/disks" in each.path:
            values = [value | {"path": "$ROOT/disk"} if "path" in value else value for value in values]
        required, *more = ({"body": {name: one[name] for name in one if name not in path}} for one in values)
        required["body"] |= _ADMIN_BODIES.get(each.name, {})
        yield Sample(each.name, each.method, ADMIN + each.path, {"path": path, **required}, more)


_LOCATION = f"s3://{LAKE}/a/a"
_NAMED = {"namespace": ["a"], "name": "a"}
_VERSION = {"version-id": 1, "schema-id": 0, "timestamp-ms": 1, "default-namespace": ["a"]}
_VERSION |= {"representations": [{"type": "sql", "sql": "SELECT 1", "dialect": "spark"}]}
_CHANGE = {"requirements": [], "updates": [{"action": "set-properties", "updates": {"a": "b"}}]}
_CHANGES = [
    {"requirements": [{"type": "assert-table-uuid", "uuid": "a"}]},
    {"updates": [{"action": "set-location", "location": _LOCATION}]},
    {"updates": [{"action": "set-properties", "updates": {"write.metadata.path": _LOCATION}}]},
    {"updates": [{"action": "add-snapshot", "snapshot": {"snapshot-id": 1, "manifest-list": _LOCATION}}]},
]
_PLAN = {"compact-below-bytes": 1, "expire-after-s": 1, "keep-snapshots": 1, "orphans-after-s": 10**6}
_ICEBERG_BODIES: dict[str, list[Tree]] = {
    "create_namespace": [{"namespace": ["a"], "properties": {"a": "b"}}],
    "update_properties": [{"updates": {"a": "b"}, "removals": ["c"]}],
    "create": [
        {"name": "a", "schema": SCHEMA, "view-version": _VERSION, "properties": {"a": "b"}},
        {"location": _LOCATION, "stage-create": True},
    ],
    "register": [{"name": "b", "metadata-location": f"{_LOCATION}/metadata/a.metadata.json", "overwrite": False}],
    "rename": [{"source": _NAMED, "destination": _NAMED}],
    "sign_request": [
        {"method": "GET", "uri": "http://127.0.0.1/$TABLE/a"},
        {"headers": {"x-amz-a": ["a"], "x-amz-copy-source": ["$TABLE/b"]}},
    ],
    "plan_table_scan": [{"select": ["n"], "filter": {"type": "eq", "term": "n", "value": 1}}],
    "report_metrics": [{"report-type": "scan-report"}],
    "update_table": [_CHANGE, *_CHANGES],
    "replace_view": [_CHANGE],
    "commit_transaction": [{"table-changes": [{"identifier": _NAMED, **_CHANGE}]}],
    "put_policy": [{"policy": dict(_policy(Principal={"AWS": _ACCOUNT}, Action="iceberg:DropTable", Resource="*"))}],
    "put_role_binding": [{"role": "TableReader", "principals": ["bob"]}],
    "simulate_policy": [{"principal": "bob", "action": "LoadTable", "namespace": ["a"], "table": "a"}],
    "put_storage_key": [{}],
    "put_tags": [{"tags": {"a": "b"}}],
    "put_quota": [{"max-tables": 1000}],
    "put_encryption_policy": [{"required-location-prefix": f"s3://{LAKE}/a"}],
    "create_data_filter": [
        {"principals": ["bob"]},
        {"allowed-columns": ["n"], "row-filter": "n = 1"},
        {"excluded-columns": ["n"]},
    ],
    "run_maintenance": [_PLAN],
    "put_schedule": [_PLAN | {"every-s": 10**6}],
}
_HEADER = r'header(?:s\.get)?\(\s*b"([\w-]+)"'


def iceberg() -> Iterator[Sample]:
    folder = "impl/components/lakehouse/iceberg"
    queries = _in_source(r'query\)?\.get\("(\w+)"', folder)
    of_all = _optional("query", queries) + _optional("headers", _in_source(_HEADER, folder))
    for row in ICEBERG_OPERATIONS:
        name, url = row.handle.__name__, "/iceberg/v1/{bucket}" + row.url
        usual, *more = [{"body": each} for each in _ICEBERG_BODIES[name]] if row.method in ("POST", "PUT") else [{}]
        path = _variables(url, bucket=LAKE, view="v")
        if row.url.endswith("/views") and "body" in usual:
            usual = {"body": usual["body"] | {"name": "v"}}
        yield Sample(f"{name} {row.url}", row.method, url, {"path": path, **usual}, more + of_all)
    yield Sample("get_config", "GET", "/iceberg/v1/config", {"query": {"warehouse": LAKE}})
    form = {"grant_type": "client_credentials", "client_id": "AKIAROOT", "client_secret": "AKIAROOT-secret"}
    yield Sample("get_token", "POST", "/iceberg/v1/oauth/tokens", {"body": form}, [], lambda f: urlencode(f).encode())


def delta_sharing() -> Iterator[Sample]:
    of_all = _optional("query", ("maxResults", "pageToken", sharing.TICKET))
    of_all += _optional("headers", ("range", sharing.CAPABILITIES))
    for method, url, name in sharing.ROUTES:
        usual = {"path": _variables(url, share="shared"), "headers": {"authorization": "Bearer $RECIPIENT"}}
        queries = [{"body": each} for each in _declared(inspect.type_info(Query))] if method == "POST" else []
        yield Sample(f"{name} {method}", method, "/delta-sharing/v1" + url, usual, of_all + queries)


# -- the other routes, and what any request may have

_SIGNED = "AKIAROOT/$DAY/us-east-1/s3/aws4_request"
_AUTHORIZATIONS = (
    "AWS AKIAROOT:a",
    "Basic YTph",
    "AWS4-HMAC-SHA256 Credential=AKIAROOT",
    f"AWS4-HMAC-SHA256 Credential={_SIGNED}, SignedHeaders=host",
    f"AWS4-HMAC-SHA256 Credential={_SIGNED}, SignedHeaders=host;x-amz-content-sha256;x-amz-date, Signature={'0' * 64}",
)
_PRESIGNED = (
    {"AWSAccessKeyId": "AKIAROOT", "Expires": "4000000000", "Signature": "a"},
    {"X-Amz-Algorithm": "AWS4-HMAC-SHA256", "X-Amz-Credential": _SIGNED, "X-Amz-Date": "$NOW"}
    | {
        "X-Amz-Expires": "9000",
        "X-Amz-SignedHeaders": "host",
        "X-Amz-Signature": "0" * 64,
        "X-Amz-Security-Token": "a",
    },
)


def others() -> Iterator[Sample]:
    """Yield the operations of the native API, the console and all remaining routes, and the ways to authenticate."""
    names = _in_source(_HEADER, "impl/api") | _in_source(r'b"(x-amberio-[\w-]+|x-forwarded-\w+|traceparent)"', "impl")
    headers = _optional("headers", names - {"content-length", "transfer-encoding", "expect", "connection"})
    for route in routes():
        if route.pattern.startswith(("/_", "/internal")) and not route.pattern.startswith("/_admin"):
            url = re.sub(r"\.[*+]$", "{path}", route.pattern).replace("[^/]+", "{bucket}")
            for method, operation in route.operations.items():
                usual = {"path": _variables(url)} | ({"body": {"owner": "root"}} if method in ("PUT", "POST") else {})
                more = _optional("query", operation.arguments) + headers
                yield Sample(f"{operation.name} {method}", method, url, usual, more)
    yield Sample("console_page", "GET", "/_console/{page}", {"path": {"page": "cluster"}})
    yield Sample("console_file", "GET", "/_console/static/{file}", {"path": {"file": "a"}})
    target = f"/{BUCKET}/{KEY}"
    yield Sample("any request", "GET", target, {"query": {"a": "a"}, "headers": {"host": "127.0.0.1"}}, headers)
    preflight = {"origin": "http://a", "access-control-request-method": "GET", "access-control-request-headers": "a"}
    yield Sample("preflight", "OPTIONS", target, {"headers": preflight})
    for number, proof in enumerate(_AUTHORIZATIONS):
        dated = {"authorization": proof, "x-amz-date": "$NOW", "x-amz-content-sha256": "UNSIGNED-PAYLOAD"}
        yield Sample(f"signed {number}", "GET", target, {"headers": dated})
    for number, query in enumerate(_PRESIGNED):
        yield Sample(f"presigned {number}", "GET", target, {"query": query, "headers": {"authorization": ""}})
