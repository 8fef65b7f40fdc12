"""The client of IAM and STS. botocore parses AWS's responses, and Amberio's own actions respond in JSON."""

import json
from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime
from typing import Any
from urllib.parse import unquote, urlencode

from tracegen.amberio.cluster.client.sender import PAGES_MAX, key_of
from tracegen.amberio.cluster.deployment.interface import Deployment
from tracegen.amberio.cluster.sim import issuer
from tracegen.amberio.model.identities import PADDED_CHARS
from tracegen.amberio.model.steps import Document, Reply
from tracegen.amberio.sequences.clients import aws
from tracegen.amberio.sequences.clients.sender import StepSender
from tracegen.core.cluster import Response


async def call(sender: StepSender, name: str, parameters: dict[str, Any]) -> Reply:
    """Call the IAM action `name`, and return the decoded response, with all pages of a list merged.

    Raises:
        Unavailable: The node gave no definite response.
    """
    whole: dict[str, Any] = {}
    for _ in range(PAGES_MAX):
        if (reply := await _request(sender, "iam", name, parameters)).error:
            return reply
        is_truncated, parameters["Marker"] = reply.document.pop("IsTruncated", False), reply.document.pop("Marker", "")
        lists = {field: each for field, each in reply.document.items() if isinstance(each, list)}
        if sum(map(len, lists.values())) > parameters.get("MaxItems", 100):
            return Reply(error="a page with more than MaxItems entries")
        whole |= reply.document | {field: whole.get(field, []) + each for field, each in lists.items()}
        if not is_truncated:
            return Reply(whole)
    return Reply(error=f"more than {PAGES_MAX} pages")


async def call_sts(sender: StepSender, name: str, parameters: dict[str, Any]) -> Reply:
    """Call the STS action `name`, and return the decoded response.

    Three parameters are not AWS's (see `model/rules/iam/sessions.py`). `Claims` and `Forgery` describe a web identity
    token to build. `DeniedTo` names an account for which to obtain an encoded denial.

    Raises:
        Unavailable: The node gave no definite response.
    """
    if claims := parameters.pop("Claims", None):
        parameters["WebIdentityToken"] = issuer.token(claims, **parameters.pop("Forgery", {}))
    if account := parameters.pop("DeniedTo", None):
        denial = await _send(replace(sender, key=key_of(account)), "iam", "ListTenants", {})
        parameters["EncodedMessage"] = denial.headers[b"x-amberio-denial"].decode()
    reply = await _request(sender, "sts", name, parameters)
    if name == "GetCallerIdentity" and not reply.error:
        reply.document["UserId"] = reply.document["UserId"].split(":")
    return reply


async def _request(sender: StepSender, service: str, name: str, parameters: Document) -> Reply:
    response = await _send(sender, service, name, parameters)
    if "Tenant" not in name:
        reply = aws.decode(aws.service_model(service).operation_model(name), response, sender.deployment)
    elif error := (reply := Reply(json.loads(response.body))).document.get("Error"):
        return Reply(error=f"{response.status} {error['Code']}", message=error["Message"])
    return reply._replace(document=_decoded(sender.deployment, "", reply.document))


async def _send(sender: StepSender, service: str, name: str, parameters: Document) -> Response:
    form = [("Action", name), *(pair for field, each in parameters.items() for pair in _flattened(field, each))]
    if "large_bodies" in sender.setup.features:
        form = [(field, each.ljust(PADDED_CHARS) if field.endswith("Document") else each) for field, each in form]
    accepted = "application/json" if "Tenant" in name else "*/*"
    headers = {"content-type": "application/x-www-form-urlencoded", "accept": accepted}
    return await sender.send("POST", "/", headers, urlencode(form).encode(), service)


def _flattened(name: str, value: Any) -> Iterator[tuple[str, str]]:
    """Yield a parameter as form fields of AWS's query protocol. botocore would refuse Amberio's own parameters."""
    if isinstance(value, list):
        for number, each in enumerate(value, 1):
            yield from _flattened(f"{name}.member.{number}", each)
    elif isinstance(value, dict) and "Statement" not in value:
        for field, each in value.items():
            yield from _flattened(f"{name}.{field}", each)
    else:
        yield name, value if isinstance(value, str) else json.dumps(value)


def _decoded(deployment: Deployment, name: str, value: Any) -> Any:
    match name, value:
        case _, dict():
            return {field: _decoded(deployment, field, each) for field, each in value.items()}
        case _, list():
            return [_decoded(deployment, name, each) for each in value]
        case "Document" | "PolicyDocument" | "AssumeRolePolicyDocument" | "DecodedMessage", _:
            return json.loads(unquote(value))
        case "CreateDate", str():
            return deployment.moment_of(datetime.fromisoformat(value))
        case "Expiration", _:
            return round((deployment.time_of(*value).timestamp() - deployment.now_s()) / 3600)
        case "AssumedRoleId" | "FederatedUserId", _:
            return value.split(":")
    return value
