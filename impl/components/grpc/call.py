"""The state of a single gRPC call: its sender, and the receiving and sending of its messages with timeouts."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Any, Final, NamedTuple

import grpc
from google.protobuf.message import DecodeError
from google.protobuf.message_factory import GetMessageClass

from impl.api.http.admission import InProgress, network_of
from impl.api.http.frontend import Frontend
from impl.base.errors import BodyCutShort, InvalidArgument, Overloaded, RequestTimeout
from impl.base.request_scope import DocumentBudget, RequestScope
from impl.base.requester import Client
from impl.base.shares import Holder
from impl.components.grpc.relay import Relay
from impl.components.grpc.schema import Message, size_beside_data

_REPORTED: Final = ("x-amz-", "x-amberio-", "retry-after")
USER_METADATA: Final = "x-amz-meta-"


class CallLimits(NamedTuple):
    """The limits that all calls of a gRPC service share: request slots, memory for messages, and message size."""

    in_progress: "InProgress"
    documents: DocumentBudget
    message_bytes_max: int


class Call:
    """A gRPC call in progress, through which a method receives and sends its messages.

    The call holds one request slot of `limits.in_progress` from `enter` until `leave`, and acts as the `Connection` of
    that slot. The attribute `trailers` collects the metadata that is sent with the final status.

    Args:
        context: grpcio's context of the call.
        method: The protobuf descriptor of the method that was called.
        relay: The client connection on which the call arrived.
    """

    def __init__(self, context: Any, method: Any, relay: Relay, frontend: Frontend, limits: CallLimits) -> None:
        self.scope = RequestScope(limits.documents, self, self._claim)
        self._message_bytes_max = limits.message_bytes_max
        self.name: str = method.name
        self.relay = relay
        self.client = Client(network_of(relay.source_ip))
        self.request_id = frontend.next_request_id()
        self.received_ms = frontend.clock.now_ms()
        self.metadata: dict[str, str] = {}
        for name, value in context.invocation_metadata():
            if isinstance(value, str):
                self.metadata[name] = f"{self.metadata[name]},{value}" if name in self.metadata else value
        self.trailers = {"x-amberio-request-id": self.request_id}
        self.waiting_since_s: float | None = None
        self.is_cancelled = False
        self._context = context
        self._method = method
        self._frontend = frontend
        self._in_progress = limits.in_progress
        self._has_place = False
        self._is_displaced = False
        self._timeout: asyncio.Timeout | None = None

    @property
    def has_credentials(self) -> bool:
        """Whether the call's metadata contains credentials, valid or not."""
        return "authorization" in self.metadata or {"x-access-key", "x-secret-key"} <= self.metadata.keys()

    def enter(self) -> None:
        """Acquire a request slot for the call. The caller must call `leave` afterwards, even if this method raises.

        Raises:
            Overloaded: The node has too many concurrent calls.
        """
        self._has_place = True
        self.relay.count_calls(1)
        self._in_progress.begin(self)
        if not self._in_progress.has_space_for(self):
            raise Overloaded("too many concurrent gRPC calls on this node; try again, or use another one")

    def leave(self) -> None:
        """Release the call's request slot and reserved memory. Repeated calls are harmless."""
        self.scope.close()
        if self._has_place:
            self._has_place = False
            self.relay.count_calls(-1)
            self._in_progress.end(self)

    def _claim(self, holder: Holder) -> None:
        if self._has_place:
            self._in_progress.claim(self, holder)

    def give_way(self) -> None:
        """Make the current and all later waits for the client raise Overloaded, to free the slot for other calls."""
        self._is_displaced = True
        if self._timeout is not None and not self._timeout.expired():
            self._timeout.reschedule(0)

    def report(self, headers: Mapping[str, str]) -> None:
        """Copy the `x-amz-*`, `x-amberio-*` and `retry-after` headers of an S3 response into the call's trailers.

        User metadata is skipped, as are values that are not printable ASCII, which gRPC metadata cannot hold.
        """
        for name, value in headers.items():
            is_wanted = name.startswith(_REPORTED) and not name.startswith(USER_METADATA)
            if is_wanted and value.isascii() and value.isprintable():
                self.trailers[name] = value

    async def request(self) -> Message:
        """Receive the first message of the call.

        Raises InvalidArgument if the client sent no message, and otherwise the errors of `receive`.
        """
        message = await self.receive()
        if message is None:
            raise InvalidArgument("the call has no message")
        return message

    async def receive(self) -> Message | None:
        """Receive the client's next message, or return None if the client has sent its last one.

        The caller must have dropped the previous message, because its memory reservation is released here.

        Raises:
            InvalidArgument: The message is malformed, or its fields other than `data` are too large.
            RequestTimeout: The message did not arrive in time.
            Overloaded: The node has no memory for the message, or needs the call's request slot.
            BodyCutShort: The client has cancelled the call.
        """
        self.scope.keep_only(0)
        await self.scope.reserve("message", self._message_bytes_max)  # grpcio reports the size only at the end
        async with self._waiting(self._frontend.limits.body_stall_s):
            encoded = await self._context.read()
        if not self.scope.keep_only(0 if encoded is grpc.aio.EOF else 2 * len(encoded)):  # the message, and its data
            raise Overloaded("too many concurrent large messages on this node; try again")
        if encoded is grpc.aio.EOF:
            return None
        try:
            bytes_max = self._frontend.limits.header_bytes_max
            if len(encoded) > bytes_max and size_beside_data(self._method.input_type, encoded) > bytes_max:
                raise InvalidArgument(f"the fields other than data have more than {bytes_max} bytes")
            return GetMessageClass(self._method.input_type).FromString(encoded)
        except DecodeError:
            raise InvalidArgument(f"the message is not a {self._method.input_type.full_name}") from None

    async def reply(self, **fields: object) -> None:
        """Build a response message from the given fields, and send it. Raises the errors of `send`."""
        await self.send(GetMessageClass(self._method.output_type)(**fields))

    async def send(self, message: Message) -> None:
        """Send a message to the client, waiting as long as flow control requires.

        Raises:
            RequestTimeout: The client did not read in time. Its connection is aborted.
            Overloaded: Other calls need the request slot. The client's connection is aborted.
            BodyCutShort: The client has cancelled the call.
        """
        self._frontend.before_bytes()
        try:
            async with self._waiting(self._frontend.limits.write_stall_s):
                await self._context.write(message.SerializeToString())
        except (RequestTimeout, Overloaded):
            self.relay.abort()  # a status would wait behind the message, and both would stay in memory
            raise

    @asynccontextmanager
    async def _waiting(self, limit_s: float) -> AsyncIterator[None]:
        self.waiting_since_s = self._frontend.now_s
        try:
            async with asyncio.timeout(0 if self._is_displaced else limit_s) as self._timeout:
                yield
        except TimeoutError:
            if self._is_displaced:
                raise Overloaded("too many concurrent gRPC calls on this node, and this one is slow") from None
            raise RequestTimeout(f"a message took more than {limit_s:g} s; send smaller ones") from None
        except grpc.aio.BaseError:
            self.is_cancelled = True
            raise BodyCutShort("the client has cancelled the call") from None
        finally:
            self.waiting_since_s = self._timeout = None
