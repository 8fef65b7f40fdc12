"""The client of health checks, metrics and the internal API (docs/operate/security.md#connections-between-nodes)."""

from typing import Any, Final

import msgspec

from tracegen.amberio.cluster.client.admin import json_reply
from tracegen.amberio.cluster.client.sender import send_proved
from tracegen.amberio.model.steps import ROOT, Reply
from tracegen.amberio.sequences.clients.sender import StepSender

TARGETS: Final = {"GetHealth": "/_health", "GetReadiness": "/_ready", "GetMetrics": "/_metrics"}


async def call(sender: StepSender, name: str, parameters: dict[str, Any]) -> Reply:
    """Request a node's health, readiness or metrics, or call its internal API, and return the decoded response.

    An internal call uses the cluster's secret if the caller is root, and a wrong secret otherwise.

    Raises:
        Unavailable: The node gave no definite response.
    """
    if name in TARGETS:
        return json_reply(await sender.send("GET", TARGETS[name], {}))
    secret = sender.deployment.cluster_secret if sender.key and sender.key.id == ROOT else "a guess"
    target = "/internal/v1/" + parameters["target"].format(node=sender.node)
    method, body = ("POST", msgspec.json.encode(parameters["body"])) if "body" in parameters else ("GET", b"")
    return json_reply(await send_proved(sender.send_unsigned, secret, method, target, body))
