"""The client of PostObject, which sends the headers of a PutObject as the fields of an HTML form."""

import base64
import json
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Final
from urllib.parse import parse_qsl

from urllib3 import encode_multipart_formdata

from tracegen.amberio.cluster.scripting import xml
from tracegen.amberio.model.steps import Document
from tracegen.amberio.sequences.clients.sender import StepSender
from tracegen.clients import signatures
from tracegen.clients.signatures import AccessKey
from tracegen.core.cluster import Response

OWN: Final = ("Form", "Sizes", "NamesFile")
"""The parameters of a PostObject step that PutObject does not have."""
_RENAMED: Final = {"x-amz-acl": "acl", "x-amz-sdk-checksum-algorithm": "x-amz-checksum-algorithm"}


async def post(sender: StepSender, parameters: Document, headers: Mapping[str, str], body: bytes) -> Response:
    """Upload an object through an HTML form (PostObject), signed if the sender has a key, and return the response.

    Args:
        parameters: The step's parameters, of which `Bucket`, `Key` and those in `OWN` are used.
        headers: The headers of the equivalent PutObject, which become fields of the form.

    Raises:
        Unavailable: The node gave no definite response.
    """
    fields = {_RENAMED.get(name, name): value for name, value in headers.items()}
    fields |= {"key": parameters["Key"], **parameters.get("Form", {})}
    if tags := parse_qsl(fields.pop("x-amz-tagging", ""), keep_blank_values=True):
        fields["tagging"] = xml(
            Tagging=xml(TagSet="".join(xml(Tag=xml(Key=name, Value=value)) for name, value in tags))
        )
    if sender.key:
        fields = _signed(sender, sender.key, fields, parameters)
    file_name = "name"
    if "NamesFile" in parameters:  # The policy applies to the key after the substitution.
        folder, slash, file_name = fields["key"].rpartition("/")
        fields["key"] = folder + slash + "${filename}"
    form, kind = encode_multipart_formdata({**fields, "x-ignore-this": "", "file": (file_name, body)}, "the-boundary")
    return await sender.send_unsigned(
        "POST", f"/{parameters['Bucket']}", {"host": "localhost", "content-type": kind}, form
    )


def _signed(sender: StepSender, key: AccessKey, fields: dict[str, str], parameters: Document) -> dict[str, str]:
    now = datetime.fromtimestamp(sender.deployment.now_s(), UTC)
    timestamp = f"{now:%Y%m%dT%H%M%SZ}"
    if key.session_token:
        fields["x-amz-security-token"] = key.session_token
    if sender.via != "form-v2":
        credential = f"{key.id}/{signatures.scope(timestamp)}"
        fields |= {"x-amz-algorithm": signatures.ALGORITHM, "x-amz-credential": credential, "x-amz-date": timestamp}
    conditions: list[object] = [{name: value} for name, value in fields.items()]
    conditions += [["starts-with", "$bucket", ""], ["content-length-range", *parameters.get("Sizes", (0, 2**30))]]
    document = {"expiration": f"{now + timedelta(hours=1):%Y-%m-%dT%H:%M:%SZ}", "conditions": conditions}
    fields["policy"] = policy = base64.b64encode(json.dumps(document).encode()).decode()
    if sender.via == "form-v2":
        return fields | {"AWSAccessKeyId": key.id, "signature": signatures.version_2(key.secret, policy)}
    return fields | {"x-amz-signature": signatures.version_4(key.secret, timestamp, policy)}
