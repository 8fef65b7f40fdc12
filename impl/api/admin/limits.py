"""The cluster's rate limits: where they are kept, how nodes learn of them, and the operations that change them.

All limits are in one register. Each node works from a copy, so client requests never wait for the register. A node that
changes the limits asks the others to read them again. A node that misses this call reads them when it next serves a
signed request and its copy is older than REFRESH_S.
"""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from math import inf
from typing import Annotated, Final

import msgspec
from prometheus_client import Metric

from impl.access.credentials import Identity
from impl.access.iam.directory import Directory
from impl.access.names import account_id
from impl.api.admin.endpoints import endpoint
from impl.api.admin.relay import OfNode, Relay
from impl.base import metrics
from impl.base.background import Job
from impl.base.environment import Clock
from impl.base.errors import AmberioError, Conflict, NeverWritten, RateLimited, TooLarge
from impl.base.model import CONTROL_START, INLINE_BODY_BYTES_MAX, Head
from impl.base.s3_errors import InvalidAccessKeyId
from impl.base.signals import Signal
from impl.node.interface import ObjectNode
from impl.protocol.operations import Condition
from impl.services.admin.rate_limits import RateLimit, RateLimiter

REGISTER: Final = CONTROL_START + "rate-limits"
REFRESH_S: Final = 30.0
RETRY_S: Final = 1.0
TRIES_MAX: Final = 8


class NewRateLimit(RateLimit, frozen=True, kw_only=True):
    """A request to set a rate limit.

    `subject` is an access key id, or the name of an account. All keys of an account share the account's limit.
    """

    subject: Annotated[str, msgspec.Meta(pattern=r"^[\w.+@-]{1,128}$")]


class LimitsAdmin(Job):
    """The section of the admin API for rate limits, which also enforces them on this node.

    It keeps `limiter` up to date with the stored limits, and emits the signal `changed` when they change.
    """

    def __init__(self, node: ObjectNode, directory: Directory, relay: Relay, clock: Clock) -> None:
        self._node = node
        self._directory = directory
        self._relay = relay
        self._clock = clock
        self.limiter = RateLimiter()
        self.changed: Signal[[]] = Signal()
        self._due_s = -inf
        self._reading = asyncio.Lock()
        self._task: asyncio.Task[None] | None = None
        self._refused = 0

    def admit(self, identity: Identity) -> None:
        """Count a request against the limits of its key and its account. Raise RateLimited if one is used up."""
        self.refresh_if_due()
        if self.limiter.limits:
            try:
                self.limiter.admit(subjects_of(identity), self._clock.monotonic_s())
            except RateLimited:
                self._refused += 1
                raise

    def refresh_if_due(self) -> None:
        """Read the limits in the background if this node's copy is old."""
        if self._clock.monotonic_s() >= self._due_s:
            self._due_s = inf
            self._task = asyncio.create_task(self._refresh())

    @endpoint("GET", "/limits", "ListRateLimits")
    async def read(self) -> dict[str, RateLimit]:
        """Return all rate limits, by access key id or account name."""
        async with self._reading:  # or a slow read might replace the result of a later one
            limits = _limits_in(await self._node.head(REGISTER))
            if limits != self.limiter.limits:
                self.limiter.replace(limits, self._clock.monotonic_s())
                self.changed.emit()
            return limits

    @endpoint("PUT", "/limits/{subject}", "PutRateLimit")
    async def put(self, params: NewRateLimit) -> dict[str, RateLimit]:
        """Replace the rate limit of a key or an account, or remove it if no rate is given. Return all limits."""
        limit = RateLimit(requests_per_s=params.requests_per_s, bytes_per_s=params.bytes_per_s)
        if limit != RateLimit():
            await self._require(params.subject)
        for _ in range(TRIES_MAX):
            head = await self._node.head(REGISTER)
            changed = _limits_in(head) | {params.subject: limit}
            limits = {subject: each for subject, each in changed.items() if each != RateLimit()}
            if len(body := msgspec.json.encode(limits)) > INLINE_BODY_BYTES_MAX:
                raise TooLarge(f"{len(limits)} rate limits do not fit; limit accounts instead of keys")
            unchanged = Condition("absent") if head is None else Condition("generation_is", generation=head.generation)
            written = await self._node.put(REGISTER, body, condition=unchanged, write_id=None, content_type="")
            if written.outcome != "refused":
                await self._relay.call_all(self.of_node, OfNode)
                return limits
        raise Conflict(f"the rate limits were changed {TRIES_MAX} times concurrently; try again")

    @endpoint("GET", "/nodes/{node}/limits", "ListNodeRateLimits", needs=("admin:ListRateLimits",))
    async def of_node(self, params: OfNode) -> dict[str, RateLimit]:
        """Have a node read the rate limits again and apply them. Return them by access key id or account name."""
        return await self.read()

    def collect(self) -> Iterator[Metric]:
        """Yield the metric that counts the requests refused by rate limits."""
        yield metrics.RATE_LIMITED.of(self._refused)

    async def close(self) -> None:
        """Cancel the background refresh of the limits, if one is running."""
        if self._task is not None:
            self._task.cancel()

    async def _require(self, subject: str) -> None:
        """Raise NeverWritten unless the subject is an account or an active access key.

        A limit on any other subject would silently have no effect.
        """
        if self._directory.ring.keys.has_account(subject) or await self._directory.account(account_id(subject)):
            return
        try:
            await self._directory.credential(subject)
        except InvalidAccessKeyId:
            raise NeverWritten(f"{subject} is neither an account nor an active key; for a user, name its key") from None

    async def _refresh(self) -> None:
        interval_s = RETRY_S
        with suppress(AmberioError):  # the limits known so far stay in force
            await self.read()
            interval_s = REFRESH_S
        self._due_s = self._clock.monotonic_s() + interval_s


def subjects_of(identity: Identity) -> tuple[str, ...]:
    """Return the access key id and the account whose rate limits apply to an identity's requests.

    A temporary session counts against the key with which it was created.
    """
    return identity.origin or identity.access_key_id, identity.owner


def _limits_in(head: Head | None) -> dict[str, RateLimit]:
    return msgspec.json.decode(head.body, type=dict[str, RateLimit]) if head is not None and head.body else {}
