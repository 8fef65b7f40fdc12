"""Sends the event notifications of a shared origin to the buckets that cache it (docs/operate/cache.md).

Events may be lost, late, repeated, malformed or about other buckets. Each event that a bucket acknowledges is recorded
in the history, and `checker/systems/amberio/shared_cache.py` checks that later responses reflect it.
"""

import asyncio
import hashlib
import json
import random
from collections.abc import Sequence
from typing import Final
from urllib.parse import quote_plus

from checker.systems.amberio.shared_cache import EVENT
from tracegen.amberio.cluster.client.sender import send_once
from tracegen.amberio.cluster.deployment.interface import Deployment
from tracegen.amberio.cluster.origin.s3 import BUCKET
from tracegen.amberio.cluster.scripting import TIMEOUT_S
from tracegen.amberio.load.shared_origin.requests import DIRECT, Requests
from tracegen.amberio.scenarios.scenario import KEY_PREFIX
from tracegen.core.workload import RunContext

TOKEN: Final = "token-of-the-origin"
COPIES: Final = (0, 1, 1, 1, 1, 2)
"""How often a bucket is sent each event, drawn from these values. 0 loses the event, and 2 repeats it."""
DELAYS_S: Final = (0.001, 0.001, 0.02, 0.3)
RETRY_S: Final = 1.0
NOISE_SHARE: Final = 0.1
"""The share of the events after which one of `NOISE` is sent too."""
NOISE: Final = {'{"Event": "s3:TestEvent"}': 200, '{"Records": []}': 200, "{}": 400, '{"Message": "["}': 400}
"""Documents that name no key, each with the status that the webhook must return."""


class OriginEvents:
    """The sender of a run's events. Each goes through the bucket's webhook or, if the deployment has one, its queue."""

    def __init__(
        self, sites: Sequence[str], context: RunContext, deployment: Deployment, requests: Requests, rng: random.Random
    ) -> None:
        self._cluster, self._clock = context.cluster, context.recorder.clock
        self._queues = {site: deployment.create_event_queue(site) for site in sites}
        self._requests = requests
        self._rng = rng
        self._deliveries: list[asyncio.Task[None]] = []

    def settings(self, site: str) -> dict[str, str]:
        """Return the fields of AttachOrigin with which the bucket `site` accepts these events."""
        queue, digest = self._queues[site], hashlib.sha256(TOKEN.encode()).hexdigest()
        return {"event_token_sha256": digest, "event_queue_url": queue.url if queue else ""}

    def announce(self, key: str) -> None:
        """Begin to notify the buckets that a key has changed. Each delivery is retried until it is acknowledged."""
        for site in self._queues:
            for _ in range(self._rng.choice(COPIES)):
                self._deliveries.append(asyncio.create_task(self._notify(site, key)))

    async def until_acknowledged(self) -> None:
        """Wait until all events so far are acknowledged, and report a problem if that takes more than `TIMEOUT_S`."""
        deliveries, self._deliveries = self._deliveries, []
        try:
            await asyncio.wait_for(asyncio.gather(*deliveries), TIMEOUT_S)
        except TimeoutError:
            self._requests.problems.append(f"an event is not acknowledged within {TIMEOUT_S:g} s without faults")

    def cancel(self) -> None:
        """Abandon the deliveries that are still in progress."""
        for delivery in self._deliveries:
            delivery.cancel()

    async def _notify(self, site: str, key: str) -> None:
        await asyncio.sleep(self._rng.choice(DELAYS_S))
        invoke_us = self._clock.now_us()
        await self._deliver(site, _draw_notification(self._rng, key), 200)
        times = {"invoke_us": invoke_us, "return_us": self._clock.now_us()}
        self._requests.record(EVENT, key, client=DIRECT, argument={"site": site}, outcome="ok", **times)
        if self._rng.random() < NOISE_SHARE:
            await self._deliver(site, *self._rng.choice(list(NOISE.items())))

    async def _deliver(self, site: str, document: str, status: int) -> None:
        """Return once a node has deleted the document from the queue, or the webhook has responded with `status`."""
        if queue := self._rng.choice((self._queues[site], None)):
            await queue.deliver(document)
            return
        request = "POST", f"/_events/{site}", document.encode(), {"authorization": f"Bearer {TOKEN}"}
        while True:
            response = await send_once(self._cluster, self._rng.choice(self._cluster.nodes), *request, RETRY_S)
            if response and response.status < 500:
                break
            await asyncio.sleep(RETRY_S)
        if response.status != status:
            self._requests.problems.append(f"the event {document} gets {response.status}: {response.body[:300]!r}")


def _draw_notification(rng: random.Random, key: str) -> str:
    """Draw a notification about a key in the format of S3, MinIO or EventBridge, perhaps inside an SNS envelope."""
    encoded = quote_plus(KEY_PREFIX + key, safe=rng.choice(("/", "")))  # MinIO encodes slashes too.
    subjects = [{"bucket": {"name": name}, "object": {"key": encoded}} for name in ("another-bucket", BUCKET)]
    records = [{"eventName": "ObjectCreated:Put", "s3": each} for each in subjects[rng.randint(0, 1) :]]
    document = json.dumps(rng.choice(({"Records": records}, {"detail": subjects[-1]})))
    return rng.choice((document, json.dumps({"Type": "Notification", "Message": document})))
