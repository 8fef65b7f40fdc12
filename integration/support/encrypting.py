"""Settings, boto3 arguments and requests for testing each mode of server-side encryption."""

import base64
import hashlib
import random
from typing import Any

CUSTOMER_KEY = b"a customer's key of 32 bytes ..."
CUSTOMER = {
    "SSECustomerAlgorithm": "AES256",
    "SSECustomerKey": base64.b64encode(CUSTOMER_KEY).decode(),
    "SSECustomerKeyMD5": base64.b64encode(hashlib.md5(CUSTOMER_KEY).digest()).decode(),
}
KMS = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "arn:aws:kms:us-east-1:123456789012:key/payroll"}
WRITING: dict[str, dict[str, Any]] = {
    "plain": {},
    "sse-s3": {"ServerSideEncryption": "AES256"},
    "sse-kms": KMS | {"SSEKMSEncryptionContext": base64.b64encode(b'{"team": "a"}').decode()},
    "sse-c": CUSTOMER,
}
READING = {mode: CUSTOMER if mode == "sse-c" else {} for mode in WRITING}
COPYING = {mode: {f"CopySource{name}": value for name, value in READING[mode].items()} for mode in WRITING}
ENCRYPTED = tuple(WRITING)[1:]


def settings(**s3: Any) -> dict[str, Any]:
    """Return configuration sections that enable SSE-S3, SSE-KMS and SSE-C, with `s3` added to that section."""
    keys = [
        {"name": name, "secret": f"the secret of the master key {name}, for tests"} for name in ("default", "payroll")
    ]
    return {"encryption": {"keys": keys}, "s3": {"customer_keys_without_tls": True, **s3}}


def content(size_bytes: int) -> bytes:
    """Return `size_bytes` pseudo-random bytes, which are the same in every call with that size."""
    return random.Random(size_bytes).randbytes(size_bytes)


def mode_of(response: dict[str, Any]) -> str:
    """Return the encryption mode that a boto3 response reports: "plain", "sse-s3", "sse-kms" or "sse-c"."""
    if "SSECustomerKeyMD5" in response:
        return "sse-c"
    return {None: "plain", "AES256": "sse-s3", "aws:kms": "sse-kms"}[response.get("ServerSideEncryption")]


def upload(s3: Any, at: dict[str, str], mode: str, parts: dict[int, bytes]) -> Any:
    """Make a multipart upload in an encryption mode, and return the response to CompleteMultipartUpload.

    `at` holds boto3's `Bucket` and `Key`, and `parts` maps part numbers to bodies.
    """
    begun = at | {"UploadId": s3.create_multipart_upload(**at, **WRITING[mode])["UploadId"]}
    listed = [
        {"PartNumber": number, "ETag": s3.upload_part(**begun, PartNumber=number, Body=body, **READING[mode])["ETag"]}
        for number, body in parts.items()
    ]
    return s3.complete_multipart_upload(**begun, MultipartUpload={"Parts": listed})


def read(s3: Any, at: dict[str, str], mode: str, **more: Any) -> bytes:
    """Return an object's body, asserting that the response reports the encryption mode `mode`.

    `at` holds boto3's `Bucket` and `Key`.
    """
    response = s3.get_object(**at, **READING[mode], **more)
    assert mode_of(response) == mode
    return bytes(response["Body"].read())


def encrypt_by_default(s3: Any, bucket: str, key_id: str = "", **rule: Any) -> None:
    """Set a bucket's default encryption to SSE-KMS with `key_id`, or to SSE-S3 if `key_id` is empty."""
    default = {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": key_id} if key_id else {"SSEAlgorithm": "AES256"}
    rules = [{"ApplyServerSideEncryptionByDefault": default, **rule}]
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": rules})


def selected(s3: Any, sql: str, read_as: dict[str, Any], **at: Any) -> tuple[bytes, dict[str, int]]:
    """Run an S3 Select query, and return its result as CSV together with its statistics.

    `read_as` is the `InputSerialization`, and `at` holds boto3's other arguments, such as `Bucket` and `Key`.
    """
    formats = {"InputSerialization": read_as, "OutputSerialization": {"CSV": {}}}
    *records, stats, end = s3.select_object_content(**at, Expression=sql, ExpressionType="SQL", **formats)["Payload"]
    assert end == {"End": {}}
    return b"".join(event["Records"]["Payload"] for event in records), stats["Stats"]["Details"]
