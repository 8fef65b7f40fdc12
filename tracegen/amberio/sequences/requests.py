"""The execution of a step as a client would do it: at any node, with retries until the response is definite."""

import zlib
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, nullcontext
from itertools import count
from typing import Any

from checker.operations import Operation, Outcome
from tracegen.amberio.cluster.client.retrying import RETRY_FOR_S, retried
from tracegen.amberio.cluster.client.sender import Unavailable, key_of
from tracegen.amberio.cluster.deployment.interface import Deployment
from tracegen.amberio.model.oracle import Mismatch, Observation
from tracegen.amberio.model.outages import Availability
from tracegen.amberio.model.patterns import Learned, Satisfying
from tracegen.amberio.model.request import is_read
from tracegen.amberio.model.state import State
from tracegen.amberio.model.steps import ANONYMOUS, Caller, Chosen, Content, Moment, Reply, Step
from tracegen.amberio.sequences.clients.sender import ATTEMPT_S, StepSender
from tracegen.amberio.sequences.clients.table import CLIENTS
from tracegen.amberio.sequences.features import Setup
from tracegen.clients.signatures import AccessKey
from tracegen.core.history import Recorder


class NotLearned(Exception):
    """A step needs a server-chosen value that no response has shown, for example because its step was removed."""


class Requests:
    """The client that sends steps to the cluster, retries them, and records them. It does not check responses.

    Attributes:
        counts: Statistics by name, such as "operations" and "unknown outcomes".
        observed: The completed steps with their responses.
        is_origin_altering: Whether a fault makes the origin alter shipments. The cluster may then quarantine any
            object, so `424 NotShipped` is retried like other responses that leave a write unfinished.
    """

    def __init__(self, setup: Setup, deployment: Deployment, recorder: Recorder) -> None:
        self.setup = setup
        self._recorder = recorder
        self._deployment = deployment
        self._invocations = count(1)
        self.counts: Counter[str] = Counter()
        self.observed: list[Observation] = []
        self.is_origin_altering = False
        self.outage = ExitStack()
        """The outage of the origin that lasts from `operator:CutUplink` until `operator:RepairUplink`."""

    async def execute(self, step: Step, state: State, node: str = "", invocation: int = 0) -> Observation:
        """Send a step, retry it until the response is definite, and return that response, which may be an error.

        Three parameters are not sent. `Pauses` lists the seconds between the pages of a list. `Stalls` delays the
        server during the first attempt; see `Deployment.stalling`. `Outage` makes the origin unreachable during the
        first attempt, and is the `Availability` that the server promises for that case.

        Args:
            state: The model's state, which supplies the cluster's members and the values of `Chosen` placeholders.
            node: The node to send to, or "" to choose a member for each attempt.
            invocation: The `Observation.invocation` of an earlier execution to retry, or 0 for a new request.

        Raises:
            NotLearned: The step needs a value that no response has shown.
            Mismatch: The cluster stayed unavailable for `RETRY_FOR_S`, or did not behave as `Outage` says.
        """
        parameters, key = self._resolved(dict(step.parameters), state.learned), self._key(step.caller, state.learned)
        invocation, deployment = invocation or next(self._invocations), self._deployment
        pauses_s, stalls = iter(parameters.pop("Pauses", ())), parameters.pop("Stalls", {})
        unknown, attempts, promise = 0, count(), parameters.pop("Outage", None)
        self.counts["operations"] += 1

        async def attempt() -> Reply:
            nonlocal unknown
            number = next(attempts)
            # not from a generator, so that a step keeps its node when others are left out
            drawn = zlib.crc32(f"{step.number or invocation}/{number}".encode())
            at = node or state.nodes[drawn % len(state.nodes)]
            common = deployment.cluster, at, key, step.via, ATTEMPT_S, deployment.now_s
            sender = StepSender(
                *common, deployment=deployment, setup=self.setup, invocation_id=f"step-{invocation}", pauses_s=pauses_s
            )
            if not is_read(step.name):
                self._recorder.write_begins(at)
            invoke_us, may_quarantine = self._recorder.clock.now_us(), self.is_origin_altering
            try:
                with deployment.stalling(stalls) if stalls and not number else nullcontext():
                    reply = await CLIENTS[step.api](sender, step.name, dict(parameters))
                if may_quarantine and reply.error.endswith(" NotShipped"):
                    raise Unavailable(reply.error, is_unknown=True)
            except Unavailable as error:
                self._record(step, at, invoke_us, "unknown" if error.is_unknown else "failed", str(error))
                unknown += error.is_unknown
                self.counts["unknown outcomes"] += error.is_unknown
                raise
            self._record(step, at, invoke_us, "failed" if reply.error else "ok", reply.error)
            return reply

        try:
            served = await self._in_outage(step, promise, attempt) if promise else None
            reply: Reply = await retried(attempt) if served is None else served
            if step.is_repeated and not unknown:
                unknown = 1
                reply = await retried(attempt)
        except Unavailable as error:
            raise Mismatch(step, f"the cluster is unavailable for {RETRY_FOR_S:g} s: {error}") from None
        self.observed.append(Observation(step, reply, unknown, invocation))
        return self.observed[-1]

    async def _in_outage(
        self, step: Step, promise: Availability, attempt: Callable[[], Awaitable[Reply]]
    ) -> Reply | None:
        """Make one attempt while the origin is unreachable, and return its response, or None if it is refused."""
        try:
            with self._deployment.without_cloud():
                reply = await attempt()
        except Unavailable as error:
            if promise == "served":
                raise Mismatch(step, f"the result in an outage is {error}; predicted: a response") from None
            return None
        if promise == "refused":
            raise Mismatch(step, f"the result in an outage is {reply.error or 'success'}; predicted: 503")
        return reply

    def _record(self, step: Step, node: str, invoke_us: int, outcome: Outcome, error: str) -> None:
        """Record one attempt of a step in the history, for the report's timeline."""
        operation = Operation(
            id=self._recorder.operations,
            client=str(step.caller),
            function=step.operation,
            argument=f"step {step.number}",
            outcome=outcome,
            invoke_us=invoke_us,
            return_us=self._recorder.clock.now_us(),
            node=node,
            error=error,
        )
        self._recorder.record(operation, is_write=not is_read(step.name))

    def _key(self, caller: Caller, learned: Learned) -> AccessKey | None:
        if isinstance(caller, str):
            return None if caller == ANONYMOUS else key_of(caller)
        key_id, secret = self._resolved([caller, Chosen(caller.step, "SecretAccessKey")], learned)
        return AccessKey(key_id, secret, learned.get(Chosen(caller.step, "SessionToken")))

    def _resolved(self, value: Any, learned: Learned) -> Any:
        match value:
            case dict():
                return {name: self._resolved(each, learned) for name, each in value.items()}
            case list():
                return [self._resolved(each, learned) for each in value]
            case Content():
                return bytes(value)
            case Moment(day, second):
                return self._deployment.time_of(day, self._resolved(second, learned))
            case Satisfying():
                raise NotLearned
            case Chosen() if value not in learned:
                raise NotLearned
            case Chosen():
                return learned[value]
        return value
