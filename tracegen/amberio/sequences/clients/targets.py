"""The client that inspects notification and replication targets, as the manual tells a consumer to."""

from typing import Any

import msgspec

from tracegen.amberio.model.rules.deliveries import batches
from tracegen.amberio.model.steps import Document, Reply
from tracegen.amberio.sequences.clients.sender import StepSender


async def call(sender: StepSender, name: str, parameters: dict[str, Any]) -> Reply:
    """Return the number of pending deliveries (GetBacklog), or the events that the webhook has got (GetEvents).

    Events are grouped by bucket, key and subscription. An event that arrives out of order is dropped as a duplicate, so
    the model finds it missing.
    """
    if name == "GetBacklog":
        backlog = await sender.deployment.backlog(sender.node)
        if backlog == 0 and sender.setup.nodes > 1:  # a single node is not stopped while it sends
            await sender.deployment.targets.abort_uploads()
        return Reply(backlog)
    streams: dict[str, dict[str, Document]] = {}
    for message in sender.deployment.targets.messages:
        (record,) = msgspec.json.decode(message)["Records"]
        bucket, about, subscription = (record["s3"][each] for each in ("bucket", "object", "configurationId"))
        stream, sequencer = f"{bucket['name']}/{about['key']} {subscription}", about.pop("sequencer")
        if stream.startswith(parameters["Prefix"]) and sequencer > max(streams.setdefault(stream, {}), default=""):
            streams[stream][sequencer] = {
                **about,
                **record["userIdentity"],
                "eventName": record["eventName"],
                "configurationId": subscription,
                "owner": bucket["ownerIdentity"]["principalId"],
                "eTag": about.get("eTag") and f'"{about["eTag"]}"',
            }
    return Reply({stream: list(batches(tuple(records.values()))) for stream, records in streams.items()})
