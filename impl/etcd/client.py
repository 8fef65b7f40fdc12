"""An etcd client for the registry and the log tier, using the JSON gateway (/v3) of etcd 3.4 and later.

A request that fails at one member is sent to the next, although the first member may have executed it or may still do
so. Every write must therefore be safe to repeat, usually by being a transaction whose condition can hold only once.
"""

import asyncio
import ssl
from collections.abc import AsyncGenerator, Mapping, Sequence
from typing import Final, TypeVar

import aiohttp
import msgspec

from impl.base.errors import ConfigError
from impl.base.text_limits import split_url
from impl.config.cluster import EtcdSettings
from impl.config.tls import client_context, for_openssl

ATTEMPTS_IN_TIMEOUT: Final = 3
"""The maximum number of endpoints among which a request's timeout is divided.

A member that is cut off may never answer, so one attempt must not use up the whole timeout.
"""
RETRY_INTERVAL_S: Final = 0.05
WATCH_SILENCE_S: Final = 60.0
KEEP_ALIVE_S: Final = 60.0

# codes of gRPC
INVALID_ARGUMENT: Final = 3
PERMISSION_DENIED: Final = 7
RESOURCE_EXHAUSTED: Final = 8
FAILED_PRECONDITION: Final = 9
OUT_OF_RANGE: Final = 11
UNAUTHENTICATED: Final = 16
_DENIALS: Final = (INVALID_ARGUMENT, PERMISSION_DENIED, FAILED_PRECONDITION, UNAUTHENTICATED)
"""The gRPC status codes that are raised as EtcdDenied. etcd reports a wrong password as an invalid argument."""
_BROKEN: Final = (aiohttp.ClientError, OSError)

T = TypeVar("T")
Message = Mapping[str, object]
"""A request, or a part of one, as etcd's API reference describes it. Keys and values are `bytes`."""


class EtcdError(Exception):
    """A request to etcd has failed.

    If `is_in_doubt` is true, the request may nevertheless have been executed, or may still be.
    """

    def __init__(self, text: str, *, is_in_doubt: bool = False) -> None:
        super().__init__(text)
        self.is_in_doubt = is_in_doubt


class EtcdDenied(EtcdError):
    """etcd refuses the credentials, or the request."""


class EtcdFull(EtcdError):
    """etcd has reached its space quota. The write that reaches it gets this error, and is executed nevertheless."""


class KeyValue(msgspec.Struct, frozen=True):
    """A key and its value, as read from etcd."""

    key: bytes
    value: bytes = b""


class TransactionResult(msgspec.Struct, frozen=True):
    """The result of an etcd transaction.

    Attributes:
        has_succeeded: Whether the condition held.
        found: The keys and values that each `get` in the executed branch returned, in order.
        revision: The revision of the store after the transaction.
        was_repeated: Whether an earlier attempt had an unknown outcome. That attempt may have succeeded even if
            `has_succeeded` is false.
    """

    has_succeeded: bool
    found: list[list[KeyValue]]
    revision: int
    was_repeated: bool


def get(key: bytes, end: bytes = b"", limit: int = 0) -> Message:
    """Return an operation for `transact` that reads `key` or, if `end` is given, the keys in [key, end).

    `limit` is the maximum number of keys, or 0 for no limit. The read is linearizable.
    """
    return {"request_range": {"key": key, "range_end": end, "limit": limit}}


def put(key: bytes, value: bytes) -> Message:
    """Return an operation for `transact` that sets the value of a key."""
    return {"request_put": {"key": key, "value": value}}


def delete(key: bytes, end: bytes) -> Message:
    """Return an operation for `transact` that deletes the keys from `key` up to, but not including, `end`."""
    return {"request_delete_range": {"key": key, "range_end": end}}


def has_value(key: bytes, value: bytes | None) -> Message:
    """Return a condition for `transact` that a key has this value or, if `value` is None, does not exist."""
    if value is None:
        return {"key": key, "target": "CREATE", "result": "EQUAL", "create_revision": 0}
    return {"key": key, "target": "VALUE", "result": "EQUAL", "value": value}


class _Empty(msgspec.Struct, frozen=True):
    """A response whose content does not matter."""


class _Header(msgspec.Struct, frozen=True):
    revision: int = 0


class _Range(msgspec.Struct, frozen=True):
    kvs: list[KeyValue] = []


class _Operation(msgspec.Struct, frozen=True):
    response_range: _Range | None = None


class _Transaction(msgspec.Struct, frozen=True):
    header: _Header
    succeeded: bool = False
    responses: list[_Operation] = []


class _Event(msgspec.Struct, frozen=True):
    kv: KeyValue


class _Events(msgspec.Struct, frozen=True):
    canceled: bool = False
    events: list[_Event] = []


class _Watched(msgspec.Struct, frozen=True):
    result: _Events | None = None


class _Alarms(msgspec.Struct, frozen=True):
    alarms: list[dict[str, str]] = []


class _Login(msgspec.Struct, frozen=True):
    token: str


class _Failure(msgspec.Struct, frozen=True):
    code: int = 0
    message: str = ""


class EtcdClient:
    """An etcd client that uses one member until it fails, and then retries the request on the next member.

    A write may therefore be executed more than once. A request that fails raises EtcdError.

    Args:
        section: The name of the configuration section that holds `settings`, for error messages.
        timeout_s: The time limit of one request, including its retries.

    Raises:
        ConfigError: The TLS files cannot be loaded.
    """

    def __init__(self, settings: EtcdSettings, section: str, timeout_s: float) -> None:
        self.endpoint = settings.endpoints[0]
        """The URL of the etcd member that gets the next request."""
        self._settings = settings
        self._section = section
        self._timeout_s = timeout_s
        self._tls = _tls_context(settings, section)
        self._session: aiohttp.ClientSession | None = None
        self._token = ""
        self._logging_in = asyncio.Lock()

    async def transact(
        self, operations: Sequence[Message], condition: Message | None = None, otherwise: Sequence[Message] = ()
    ) -> TransactionResult:
        """Atomically execute `operations` if `condition` holds or is None, or else the operations in `otherwise`.

        Retries may execute the transaction more than once (`TransactionResult.was_repeated`).

        Raises:
            EtcdDenied: etcd refused the credentials or the request.
            EtcdFull: etcd has reached its space quota.
            EtcdError: No member answered in time. `is_in_doubt` shows whether the transaction may have been executed.
        """
        request = {"compare": [condition] if condition else [], "success": operations, "failure": otherwise}
        response, was_repeated = await self._call("kv/txn", request, _Transaction)
        found = [each.response_range.kvs for each in response.responses if each.response_range is not None]
        return TransactionResult(response.succeeded, found, response.header.revision, was_repeated)

    async def write(self, key: bytes, value: bytes) -> None:
        """Set the value of a key unconditionally, or raise EtcdError. Retries may write the value more than once.

        The gateway parses a large value faster in this request than in a transaction.
        """
        await self._call("kv/put", {"key": key, "value": value}, _Empty)

    async def watch(self, key: bytes) -> AsyncGenerator[list[KeyValue], None]:
        """Watch a key, yielding an empty list once the watch has begun, and then each batch of new values.

        The generator ends without an error if the connection fails, or is silent for `WATCH_SILENCE_S`.
        """
        endpoint, timeout = self.endpoint, aiohttp.ClientTimeout(connect=self._timeout_s, sock_read=WATCH_SILENCE_S)
        request = msgspec.json.encode({"create_request": {"key": key}})
        try:
            async with self._opened().post(
                f"{endpoint}/v3/watch", data=request, headers=self._headers(), timeout=timeout
            ) as stream:
                async for line in stream.content:
                    result = msgspec.json.decode(line, type=_Watched).result
                    if result is None or result.canceled:
                        return
                    yield [event.kv for event in result.events]
        except (*_BROKEN, ValueError, msgspec.DecodeError):
            return

    async def compact(self, revision: int, *, waits: bool = False) -> None:
        """Discard the history of all keys before a revision. A revision that is already compacted is not an error.

        If `waits` is true, the call returns only after the space is freed. Otherwise etcd frees it in the background.
        """
        await self._call("kv/compaction", {"revision": revision, "physical": waits}, _Empty)

    async def reclaim_space(self) -> None:
        """Compact all history, defragment the members that can be reached, and clear the alarms about the quota."""
        await self.compact((await self.transact([])).revision, waits=True)
        for endpoint in self._settings.endpoints:
            try:
                await self._attempt(endpoint, "maintenance/defragment", b"{}", _Empty, self._timeout_s)
            except EtcdDenied:
                raise
            except EtcdError:
                continue  # if it is still too large, it raises its alarm again
        for alarm in (await self._call("maintenance/alarm", {"action": "GET"}, _Alarms))[0].alarms:
            if alarm.get("alarm") == "NOSPACE":
                await self._call("maintenance/alarm", {**alarm, "action": "DEACTIVATE"}, _Alarms)

    async def aclose(self) -> None:
        if self._session is not None:
            await self._session.close()

    async def _call(self, target: str, request: Message, kind: type[T]) -> tuple[T, bool]:
        """Send a request with failover, and return the response and whether an earlier attempt may have run too."""
        endpoints, clock, body = self._settings.endpoints, asyncio.get_running_loop().time, msgspec.json.encode(request)
        attempt_s = self._timeout_s / min(len(endpoints), ATTEMPTS_IN_TIMEOUT)
        end_s, is_in_doubt, failures = clock() + self._timeout_s, False, dict[str, EtcdError]()
        while (left_s := end_s - clock()) > 0:
            if (endpoint := self.endpoint) in failures:
                if len(failures) == len(endpoints) and not any(each.is_in_doubt for each in failures.values()):
                    break  # no member takes connections, so no election is worth waiting for
                await asyncio.sleep(RETRY_INTERVAL_S)
            try:
                return await self._attempt(endpoint, target, body, kind, min(attempt_s, left_s)), is_in_doubt
            except (EtcdDenied, EtcdFull) as error:
                error.is_in_doubt |= is_in_doubt
                raise
            except EtcdError as error:
                failures[endpoint] = error
                is_in_doubt |= error.is_in_doubt
            if self.endpoint == endpoint:  # or a concurrent request has moved on already
                self.endpoint = endpoints[(endpoints.index(endpoint) + 1) % len(endpoints)]
        causes = "; ".join(f"{split_url(endpoint).netloc}: {error}" for endpoint, error in failures.items())
        raise EtcdError(
            f"etcd does not answer: {causes}; check {self._section}.endpoints, or start it", is_in_doubt=is_in_doubt
        )

    async def _attempt(self, endpoint: str, target: str, body: bytes, kind: type[T], timeout_s: float) -> T:
        try:
            async with asyncio.timeout(timeout_s):
                if token := self._token:
                    try:
                        return await self._post(endpoint, target, body, kind)
                    except EtcdDenied:
                        pass  # the token may have expired
                if self._settings.username:
                    await self._log_in(endpoint, token)
                return await self._post(endpoint, target, body, kind)
        except aiohttp.ClientConnectorError as error:
            raise EtcdError(str(error.os_error)) from None
        except _BROKEN as error:
            raise EtcdError(str(error) or f"no response in {timeout_s:.2g} s", is_in_doubt=True) from None

    async def _log_in(self, endpoint: str, expired: str) -> None:
        async with self._logging_in:
            if self._token == expired:
                self._token = ""
                request = msgspec.json.encode({"name": self._settings.username, "password": self._settings.password})
                self._token = (await self._post(endpoint, "auth/authenticate", request, _Login)).token

    async def _post(self, endpoint: str, target: str, body: bytes, kind: type[T]) -> T:
        async with self._opened().post(f"{endpoint}/v3/{target}", data=body, headers=self._headers()) as response:
            status, content = response.status, await response.read()
        try:
            if status == 200:
                return msgspec.json.decode(content, type=kind, strict=False)
            failure = msgspec.json.decode(content, type=_Failure)
        except msgspec.DecodeError:
            failure = _Failure(0, f"HTTP status {status} and {content[:200]!r}, unlike etcd 3.4 or later")
        where, text = f"etcd at {split_url(endpoint).netloc}", failure.message[:300]
        if failure.code == OUT_OF_RANGE and target == "kv/compaction":
            return msgspec.json.decode(b"{}", type=kind)  # it has been compacted already
        if failure.code == RESOURCE_EXHAUSTED and "space exceeded" in text:
            raise EtcdFull(f"{where} has reached its space quota", is_in_doubt=True)
        if failure.code in _DENIALS:
            remedy = f"check {self._section}.username and password, and that user's permissions"
            raise EtcdDenied(f"{where} denied access: {text}; {remedy}")
        raise EtcdError(text, is_in_doubt=True)

    def _headers(self) -> dict[str, str]:
        """Return the request headers: any login token, and a flag that makes a member without a leader fail at once."""
        return {"grpc-metadata-hasleader": "true"} | ({"authorization": self._token} if self._token else {})

    def _opened(self) -> aiohttp.ClientSession:
        if self._session is None:
            self._session = aiohttp.ClientSession(
                connector=aiohttp.TCPConnector(keepalive_timeout=KEEP_ALIVE_S, ssl=self._tls or True),
                timeout=aiohttp.ClientTimeout(),
                cookie_jar=aiohttp.DummyCookieJar(),
                headers={"content-type": "application/json"},
            )
        return self._session


def _tls_context(settings: EtcdSettings, section: str) -> ssl.SSLContext | None:
    if settings.ca_file is None and settings.certificate_file is None:
        return None
    files = f"ca_file is {settings.ca_file}"
    try:
        context = client_context(settings.ca_file)
        files = f"certificate_file is {settings.certificate_file}, and key_file {settings.key_file}"
        if settings.certificate_file is not None:
            key_file = settings.key_file or settings.certificate_file
            with for_openssl(settings.certificate_file) as chain, for_openssl(key_file) as key:
                context.load_cert_chain(chain, key, password="")
    except OSError as error:
        raise ConfigError(f"{section}.{files}: {error.strerror}; use readable PEM, without a password") from None
    return context
