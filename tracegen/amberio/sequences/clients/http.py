"""The requests to S3 that no SDK makes: those of browsers, and forged ones."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import quote

from tracegen.amberio.cluster.client.sender import ROOT_KEY
from tracegen.amberio.model.rules.browsers import WEBSITES
from tracegen.amberio.model.rules.forgeries import BODY
from tracegen.amberio.model.steps import Document, Reply
from tracegen.amberio.sequences.clients import aws, s3
from tracegen.amberio.sequences.clients.sender import StepSender
from tracegen.core.cluster import Response

_CORS: Final = "access-control-"


async def call(sender: StepSender, name: str, parameters: dict[str, Any]) -> Reply:
    """Send a browser's request (CORS or website) or a tampered upload, and return the decoded response.

    `name` is GetPage, GetPreflight, GetCrossOrigin or PutForged.

    Raises:
        Unavailable: The node gave no definite response.
    """
    if name.startswith("Get"):
        return await _visit(sender, name, parameters)
    via, pattern, replacement = parameters.pop("Forgery")
    forger = _Forger(**vars(sender) | {"key": ROOT_KEY, "via": via}, pattern=pattern, replacement=replacement)
    parameters |= {"Key": "forged", "Body": BODY} | ({"ChecksumAlgorithm": "CRC32"} if "trailer" in via else {})
    return await s3.call(forger, "PostObject" if via.startswith("form") else "PutObject", parameters)


async def _visit(sender: StepSender, name: str, parameters: Document) -> Reply:
    bucket, path = parameters["Bucket"], f"/{quote(parameters['Key'])}"
    headers = {
        "host": f"{bucket}.{WEBSITES}" if name == "GetPage" else "localhost",
        "origin": parameters.get("Origin", ""),
        f"{_CORS}request-method": parameters.get("Method", ""),
        f"{_CORS}request-headers": ",".join(parameters.get("Headers", ())),
    }
    method, target = "OPTIONS" if name == "GetPreflight" else "GET", path if name == "GetPage" else f"/{bucket}{path}"
    response = await sender.send(method, target, {field: value for field, value in headers.items() if value})
    found = {field.decode(): value.decode("latin-1") for field, value in response.headers.items()}
    cors = {field.removeprefix(_CORS): value for field, value in found.items() if field.startswith(_CORS)}
    if name != "GetPage":
        return _error(sender, response) if method == "OPTIONS" and response.status != 200 else Reply(cors)
    if (code := found.get("x-amz-error-code")) in ("NoSuchBucket", "NoSuchWebsiteConfiguration"):
        return Reply(error=f"{response.status} {code}")
    return Reply(
        {"status": response.status, "location": found.get("location"), "body": None if code else response.body, **cors}
    )


def _error(sender: StepSender, response: Response) -> Reply:
    return aws.decode(s3.operation_model("PutBucketCors"), response, sender.deployment)


@dataclass(kw_only=True)
class _Forger(StepSender):
    """A sender that replaces the regular expression `pattern` in a request's text after signing the request."""

    pattern: str
    replacement: str

    async def send_unsigned(self, method: str, target: str, headers: Mapping[str, str], body: bytes = b"") -> Response:
        text = "\n".join([target, *(f"{name}:{value}" for name, value in headers.items()), "", body.decode()])
        head, _, rest = re.sub(self.pattern, self.replacement, text).partition("\n\n")
        target, *lines = head.split("\n")
        return await super().send_unsigned(method, target, dict(line.split(":", 1) for line in lines), rest.encode())
