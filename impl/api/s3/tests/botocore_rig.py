"""Test values, and botocore as an oracle: its parsers read our responses, and its serialisers write requests."""

from datetime import UTC, datetime, timedelta
from typing import Any

import botocore.parsers
import botocore.serialize
import botocore.session
from botocore import handlers
from hypothesis import strategies as st

MODEL = botocore.session.get_session().get_service_model("s3")
XML_TEXT = st.text(
    st.characters(codec="utf-8", exclude_categories=["Cc"], exclude_characters="\ufffe\uffff")
    | st.sampled_from("\t\n\r"),
    max_size=20,
)
"""Text that XML 1.0 can represent."""


def parsed(operation: str, body: bytes) -> Any:
    """Parse a response body as boto3 does, including url-encoded names, and return it without the metadata."""
    shape = MODEL.operation_model(operation).output_shape
    response = {"body": body, "headers": {}, "status_code": 200}
    found = botocore.parsers.RestXMLParser().parse(response, shape)
    del found["ResponseMetadata"]
    decoder = {
        "ListObjects": handlers.decode_list_object,
        "ListObjectsV2": handlers.decode_list_object_v2,
        "ListObjectVersions": handlers.decode_list_object_versions,
    }.get(operation)
    if decoder:
        decoder(found, {"encoding_type_auto_set": True})
    return found


def serialised(operation: str, **parameters: Any) -> bytes:
    """Return the request body that boto3 would send for an operation."""
    request = botocore.serialize.RestXMLSerializer().serialize_to_request(parameters, MODEL.operation_model(operation))
    body = request["body"]
    return body if isinstance(body, bytes) else body.encode()


def moment(at_ms: int) -> datetime:
    return datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=at_ms)


def present(**members: Any) -> dict[str, Any]:
    """Return the members that are neither None nor an empty list, as botocore omits those."""
    return {name: value for name, value in members.items() if value is not None and value != []}
