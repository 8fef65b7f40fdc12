"""Drives `Writers`, `Outboxes` and `Dispatcher` through spec/outbox/models/OutboxWalk.tla."""

from types import SimpleNamespace
from typing import Any, Final

import msgspec

from impl.base.model import RECENT_WRITES_MAX
from impl.config.apis import RuleSettings, TargetSettings
from impl.node.interface import inline
from impl.protocol.operations import NO_CONDITION
from impl.services.jobs.dispatcher import Dispatcher
from impl.services.objects.writers import Writers
from impl.services.outbox import START, Entries, Origin, Outboxes
from impl.services.rules.bucket import Bucket, Documents
from impl.services.rules.notification import NotificationConfiguration, Subscription
from impl.services.rules.replication import Stamp
from tracegen.amberio.cluster.sim.simulation import Simulation
from tracegen.amberio.targets.behaviours.adapter import (
    Action,
    Adapter,
    Process,
    SteppedNode,
    put,
)

PATH, REPLICA, TARGET = "source/key", "destination/key", "hook"
SETTINGS: Final = RuleSettings(targets=(TargetSettings(name=TARGET, accounts=("*",)),))
RULES: Final = NotificationConfiguration((Subscription("id", TARGET, event=("s3:ObjectCreated:*",)),))
SOURCE: Final = Bucket("source", 0, "", "", documents=Documents(notification=RULES))
DESTINATION: Final = Bucket("destination", 0, "", "")


class OutboxAdapter(Adapter):
    """The adapter that replays OutboxWalk.tla on the code that queues and delivers an object's changes.

    Each write and each delivery is a `Process` on a node of its own. A change is sent as a webhook notification, but
    arrives as a replicated version in another bucket.
    """

    def __init__(self, sim: Simulation, window: int) -> None:
        super().__init__(sim)
        assert window == RECENT_WRITES_MAX, "OutboxWalk.cfg has the server's bounds"
        self._outboxes = Outboxes(self.node)
        self._writers = {1: self._writer(1)}
        self._senders: dict[int, Process] = {}
        self._sent: set[int] = set()

    def take_action(self, action: Action) -> None:
        match action:
            case "Announce", write, is_all_confirmed:
                # The next writer reads early, so that its update may conflict. Since an update takes effect when it
                # reads the head, that writer can only be used if the head has nothing new.
                if not is_all_confirmed or self._writers[write].task.done():
                    self._writers[write] = self._writer(write)
                self._writers[write].run_to(f"put {PATH}")
                self._writers[write + 1] = self._writer(write + 1)
            case "Refuse", write:
                self._writer(write).require("Overloaded")
            case "Change", write:
                self._writers[write].step(f"put {PATH}")
            case "Finish", write if write in self._writers:
                self._writers.pop(write).run_to("done")
            case "Finish", *_:
                self.sim.run(self._outboxes.update(PATH))
            case "Fence", write:
                self._writers.pop(write)
            case "Abandon", write:
                entry = next(entry for entry in self._entries() if entry.origin.request_id == str(write))
                abandoning = Process(self.sim, self._outboxes.abandon(PATH, entry))
                abandoning.step(f"delete {PATH}")
                abandoning.run_to("done")
            case "Send", generation:
                self._senders.setdefault(generation, self._dispatcher().run_to(f"notify {generation}"))
            case "Arrive", generation:
                Process(self.sim, self._replicate(generation)).run_to("done", "PreconditionFailed")
            case "Remove", generation:
                self._senders[generation].run_to("done", "find")

    def state(self) -> dict[str, object]:
        entries, versions = self._entries(), self.heads[REPLICA].versions if REPLICA in self.heads else ()
        replicas = filter(None, (_stamp(0).earlier_in(version.attributes) for version in versions))
        return {
            "generation": self.heads[PATH].generation if PATH in self.heads else 0,
            "unconfirmed": {int(entry.origin.request_id) for entry in entries if not entry.applied},
            "ready": {entry.generation for entry in entries if entry.applied},
            "sent": self._sent,
            "replica": tuple(stamp.position for stamp in replicas),
        }

    def _entries(self) -> Entries:
        box = self.heads.get(START + PATH)
        return msgspec.msgpack.decode(box.body, type=Entries) if box and box.body else ()

    def _writer(self, write: int) -> Process:
        writer = Writers(SteppedNode(self), SETTINGS).into(SOURCE, Origin("", str(write)))
        return Process(self.sim, put(writer, PATH)).run_to("put", "Overloaded")

    def _dispatcher(self) -> Process:
        writers = Writers(node := SteppedNode(self), SETTINGS)
        buckets: Any = SimpleNamespace(
            node=node, writers=writers, clock=self.clock, encryption=None, region="", find=_find_bucket
        )
        client: Any = SimpleNamespace(notify=self._notify)
        return Process(self.sim, Dispatcher(buckets, client, client)._empty(PATH, TARGET))

    async def _notify(self, target: TargetSettings, message: bytes) -> None:
        sequencer = msgspec.json.decode(message)["Records"][0]["s3"]["object"]["sequencer"]
        self._sent.add(generation := int(sequencer[-16:], 16))
        await Process.before(f"notify {generation}")

    async def _replicate(self, generation: int) -> None:
        writer = Writers(self.node, SETTINGS).into(DESTINATION, Origin("", stamp=_stamp(generation)))
        await writer.write(REPLICA, inline(b""), condition=NO_CONDITION, write_id=None, content_type="", versioned=True)


async def _find_bucket(name: str) -> Bucket:
    await Process.before(f"find {name}")
    return SOURCE


def _stamp(generation: int) -> Stamp:
    return Stamp(SOURCE.name, generation, f"{generation:x}")
