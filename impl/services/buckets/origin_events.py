"""Applies the event notifications of shared origins to the cache, and polls the queues that deliver them.

The webhook, which is the other source of events, is impl/api/admin/origin_events.py.
"""

from collections.abc import Sequence
from functools import partial
from typing import Final

import structlog

from impl.base.background import BackgroundTask, Job, every
from impl.base.environment import Clock
from impl.base.errors import AmberioError, InvalidArgument
from impl.base.model import BUCKETS_START
from impl.node.interface import ObjectNode
from impl.origin.definition.origin import Origin
from impl.origin.node_cache import Cache
from impl.origin.shared.events.notifications import changed_keys
from impl.origin.shared.events.sqs import EventQueue
from impl.services.registers import is_ours

EVERY_S: Final = 1.0
BATCH_KEYS: Final = 1000

log = structlog.get_logger(__name__)


async def apply_events(cache: Cache, bucket: str, origin: Origin, documents: Sequence[bytes]) -> list[InvalidArgument]:
    """Mark the keys that some notifications name for revalidation, and return the error of each malformed one.

    Raises the errors of `SharedBucket.suspect`. The notifications should then be delivered again.
    """
    named, errors = [], []
    for document in documents:
        try:
            named.append(changed_keys(document, origin.location))
        except InvalidArgument as error:
            errors.append(error)
    keys = sorted({key for each in named for key in each})
    for at in range(0, len(keys), BATCH_KEYS):
        await cache.shared(bucket, origin).suspect(keys[at : at + BATCH_KEYS])
    applied = sum(map(bool, named))
    cache.origins.link(bucket).events.update(applied=applied, ignored=len(named) - applied, malformed=len(errors))
    return errors


class EventQueues(Job):
    """The job that polls the event queues of those buckets whose first live replica is this node.

    While nodes disagree about which are alive, two may poll the same queue. SQS then divides the messages between them.
    A node learns of a queue when the origin is attached or changed, and from the regular search of `Transfers`.
    """

    def __init__(self, node: ObjectNode, cache: Cache, clock: Clock) -> None:
        self._node = node
        self._cache = cache
        self._origins = cache.origins
        self._wait = every(clock, EVERY_S)
        self._polling: dict[tuple[str, str], BackgroundTask] = {}
        self.tasks = (BackgroundTask("event_queues", self.run_pass, self._wait, waits_first=True),)

    async def close(self) -> None:
        await super().close()
        for task in self._polling.values():
            await task.close()

    async def run_pass(self) -> None:
        """Start a task for each queue that is assigned to this node, and stop the tasks of all other queues."""
        queues = self._origins.event_queues.items()
        due = [(bucket, url) for bucket, url in queues if is_ours(self._node, BUCKETS_START + bucket)]
        for bucket, url in [queue for queue in self._polling if queue not in due]:
            await self._polling.pop((bucket, url)).close()
            if link := self._origins.links.get(bucket):
                link.queue_trouble = None
        for bucket, url in (queue for queue in due if queue not in self._polling):
            task = BackgroundTask("event_queue", partial(self._drain, bucket), self._wait, waits_first=False)
            self._polling[bucket, url] = task
            task.start()

    async def _drain(self, bucket: str) -> None:
        try:
            while await self._poll(bucket):
                pass
        except AmberioError as error:
            self._report(bucket, str(error))

    async def _poll(self, bucket: str) -> bool:
        """Receive, apply and delete the next messages of a bucket's queue, and return whether there were any."""
        if (origin := await self._origins.of(bucket)) is None or not origin.event_queue_url:
            return False
        queue = EventQueue(await self._origins.client(bucket, origin))
        if messages := await queue.receive():
            if (current := await self._origins.of(bucket)) is None or current.id != origin.id:
                return False  # the messages are delivered again, and may concern the new location
            if errors := await apply_events(self._cache, bucket, current, [each.body.encode() for each in messages]):
                log.warning("malformed events are deleted", bucket=bucket, count=len(errors), reason=str(errors[0]))
            await queue.delete(messages)
        self._report(bucket, None)
        return bool(messages)

    def _report(self, bucket: str, trouble: str | None) -> None:
        link = self._origins.link(bucket)
        if trouble and not link.queue_trouble:
            log.warning("the event queue cannot be used", bucket=bucket, reason=trouble)
        elif link.queue_trouble and not trouble:
            log.info("the event queue can be used again", bucket=bucket)
        link.queue_trouble = trouble
