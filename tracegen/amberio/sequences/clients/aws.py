"""The encoding of requests and decoding of responses for AWS's APIs, with botocore's serializers and parsers.

botocore's client is not used, because it needs real sockets.
"""

import json
from collections.abc import Mapping
from datetime import datetime
from email.utils import parsedate_to_datetime
from functools import cache
from typing import Any
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

from botocore.awsrequest import HeadersDict
from botocore.eventstream import EventStreamBuffer
from botocore.loaders import Loader
from botocore.model import ServiceModel
from botocore.parsers import PROTOCOL_PARSERS
from botocore.serialize import create_serializer

from tracegen.amberio.cluster.deployment.interface import Deployment
from tracegen.amberio.model.steps import Document, Reply
from tracegen.core.cluster import Response


@cache
def service_model(service: str) -> Any:
    """Return botocore's `ServiceModel` for an AWS service, such as "s3"."""
    # A botocore session would read the user's profile, and fail if that does not exist.
    return ServiceModel(Loader().load_service_model(service, "service-2"), service)


def encode(operation: Any, parameters: Document) -> tuple[str, str, dict[str, str], bytes]:
    """Serialize boto3-style parameters, and return the HTTP method, target, headers and body, unsigned.

    `operation` is botocore's `OperationModel`. A dict that is given for a string parameter, such as a policy, is sent
    as JSON.
    """
    members = operation.input_shape.members if operation.input_shape else {}
    texts = {
        name: json.dumps(each)
        for name, each in parameters.items()
        if isinstance(each, dict) and members[name].type_name == "string"
    }
    serializer = create_serializer(operation.metadata["protocol"], include_validation=False)
    request = serializer.serialize_to_request({**parameters, **texts}, operation)
    target, body = request["url_path"], request["body"]
    if request["query_string"]:
        target += ("&" if "?" in target else "?") + urlencode(request["query_string"], doseq=True, quote_via=quote)
    headers = {name.lower(): str(value) for name, value in request["headers"].items()}
    return request["method"], target, headers, urlencode(body).encode() if isinstance(body, Mapping) else body


def decode(operation: Any, response: Response, deployment: Deployment) -> Reply:
    """Parse an HTTP response into an error, or into the document that boto3 would return.

    `operation` is botocore's `OperationModel`. Times become `Moment`s, and a successful status other than 200 and 204
    is added as the field `HTTPStatus`.
    """
    if operation.has_event_stream_output and response.status == 200:
        return Reply(_events(response.body))
    parser = PROTOCOL_PARSERS[operation.metadata["protocol"]](lambda text: deployment.moment_of(_time(text)))
    headers = HeadersDict({name.decode(): value.decode("latin-1") for name, value in response.headers.items()})
    raw = {"status_code": response.status, "headers": headers, "body": response.body}
    if operation.has_streaming_output and response.status < 300:
        raw["body"] = bytearray(response.body)  # the parser takes bytes for text
    document = parser.parse(raw, operation.output_shape)
    if response.status >= 300:
        code = f" {document['Error'].get('Code')}" if response.body else ""
        return Reply(error=f"{response.status}{code}", message=document["Error"].get("Message", ""))
    del document["ResponseMetadata"]
    return Reply(document if response.status in (200, 204) else document | {"HTTPStatus": response.status})


def _events(body: bytes) -> Document:
    """Parse the event stream of SelectObjectContent into a mapping by event type, with all records joined."""
    events, document = EventStreamBuffer(), dict[str, Any](Records=b"")
    events.add_data(body)
    for event in events:
        if (kind := event.headers[":event-type"]) == "Records":
            document[kind] += event.payload
        else:
            document[kind] = kind == "End" or {each.tag: int(each.text or 0) for each in ElementTree.XML(event.payload)}
    return document


def _time(text: str) -> datetime:
    return datetime.fromisoformat(text) if text[0].isdigit() else parsedate_to_datetime(text)
