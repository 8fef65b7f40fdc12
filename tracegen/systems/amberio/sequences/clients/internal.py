"""The client of health checks, metrics and the internal API (docs/operate/nodes.md)."""

import hmac
from collections.abc import Awaitable, Callable, Mapping
from hashlib import sha256
from typing import Any, Final

import msgspec

from tracegen.core.cluster import Response
from tracegen.systems.amberio.model.steps import ROOT, Reply
from tracegen.systems.amberio.sequences.clients.admin import json_reply
from tracegen.systems.amberio.sequences.clients.sender import Sender

Send = Callable[[str, str, Mapping[str, str], bytes], Awaitable[Response]]
TARGETS: Final = {"GetHealth": "/_health", "GetReadiness": "/_ready", "GetMetrics": "/_metrics"}


async def call(sender: Sender, name: str, parameters: dict[str, Any]) -> Reply:
    """See `Client`."""
    if name in TARGETS:
        return json_reply(await sender.send("GET", TARGETS[name], {}))
    secret = sender.deployment.cluster_secret if sender.key and sender.key.id == ROOT else "a guess"
    target = "/internal/v1/" + parameters["target"].format(node=sender.node)
    method, body = ("POST", msgspec.json.encode(parameters["body"])) if "body" in parameters else ("GET", b"")
    return json_reply(await send_proved(sender.send_unsigned, secret, method, target, body))


async def send_proved(send: Send, secret: str, method: str, target: str, body: bytes) -> Response:
    """Ask for a challenge, and send the request with a proof over it."""
    challenge = (await send(method, target, {}, b"")).headers.get(b"x-amberio-challenge", b"").decode()
    digest = sha256(body).hexdigest()
    proof = hmac.digest(secret.encode(), f"{method}\n{target}\n{challenge}\n{digest}".encode(), "sha256").hex()
    headers = {"x-amberio-challenge": challenge, "x-amberio-content-sha256": digest, "x-amberio-proof": proof}
    return await send(method, target, headers, body)
