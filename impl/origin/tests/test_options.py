"""Each option of an origin sets a field of its record, and incompatible options are refused."""

import msgspec
import pytest

from impl.base.errors import InvalidArgument
from impl.origin.definition.options import OPTIONS, OriginOptions, edited
from impl.origin.definition.origin import Location, Origin
from impl.origin.remote.client.requests import SSE, SSE_KEY_ID, OriginRequest, signed


def test_every_option_sets_the_field_with_its_name() -> None:
    assert OPTIONS and set(OPTIONS) <= {*Origin.__struct_fields__, *Location.__struct_fields__}


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"url": "file://relative", "mode": "none"}, "use s3://"),
        ({"url": "file:///mnt"}, "a directory needs an exclusive mode"),
        ({"url": "file:///mnt", "mode": "none", "upload_bytes_per_s": 10**6}, "cannot be limited"),
        ({"sse": "AES256", "sse_kms_key_id": "payroll"}, "a KMS key needs aws:kms"),
        ({"rules": [{"prefix": "a"}]}, "rules need an exclusive mode"),
        ({"rules": [{"prefix": "a"}] * 2, "mode": "none"}, "the same prefix"),
        ({"event_queue_url": "https://sqs/1/q", "mode": "write_back"}, "use shared"),
        ({"event_token_sha256": "0" * 64, "mode": "write_through"}, "use shared"),
        ({"event_queue_url": "arn:aws:sqs:us-east-1:1:q"}, "use https://sqs"),
        ({"event_queue_url": "https://[:]/1/q"}, "use https://sqs"),
    ],
)
def test_options_that_do_not_fit_together_are_refused(fields: dict[str, object], message: str) -> None:
    with pytest.raises(InvalidArgument, match=message):
        edited(Origin("", Location("cloud")), msgspec.convert({"bucket": "b", **fields}, OriginOptions))


@pytest.mark.parametrize(
    ("sent", "encryption"),
    [
        (OriginRequest("PUT", "k"), ("aws:kms", "payroll")),
        (OriginRequest("POST", "k", {"uploads": ""}), ("aws:kms", "payroll")),
        (OriginRequest("PUT", "k", headers={SSE: "AES256"}), ("AES256", None)),
        (OriginRequest("PUT", "k", headers={f"{SSE}-customer-algorithm": "AES256"}), (None, None)),
        (OriginRequest("PUT", "k", {"partNumber": "1", "uploadId": "u"}), (None, None)),
        (OriginRequest("PUT", "k", {"tagging": ""}), (None, None)),
        (OriginRequest("GET", "k"), (None, None)),
    ],
)
def test_all_requests_accept_the_charges_and_only_new_objects_ask_for_encryption(
    sent: OriginRequest, encryption: tuple[str | None, str | None]
) -> None:
    options = OriginOptions("b", sse="aws:kms", sse_kms_key_id="payroll", requester_pays=True)
    headers = signed(sent, edited(Origin("", Location("cloud")), options), None, 0).headers
    assert (headers.get(SSE), headers.get(SSE_KEY_ID), headers.get("x-amz-request-payer")) == (*encryption, "requester")
