"""The registry in etcd: one key, written by a transaction whose condition is that it does not exist."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import aclosing

from impl.base.errors import ConfigError, RegistryUnavailable
from impl.base.text_limits import split_url
from impl.config.cluster import RegistrySettings
from impl.etcd.client import EtcdClient, EtcdDenied, EtcdError, TransactionResult, get, has_value, put


class EtcdRegistry:
    """A registry that keeps the cluster record in etcd. Each call blocks, and runs an event loop of its own."""

    def __init__(self, settings: RegistrySettings) -> None:
        self._settings = settings
        self._key = f"/{settings.namespace}/cluster".encode()
        self.name = f"etcd at {', '.join(split_url(endpoint).netloc for endpoint in settings.etcd.endpoints)}"

    def create(self, record: bytes) -> tuple[bytes, bool]:
        key = self._key
        result = self._run(lambda client: client.transact([put(key, record)], has_value(key, None), [get(key)]))
        return (record, True) if result.has_succeeded else (result.found[0][0].value, False)

    def read(self) -> bytes | None:
        (found,) = self._run(lambda client: client.transact([get(self._key)])).found
        return found[0].value if found else None

    def _run(self, call: Callable[[EtcdClient], Awaitable[TransactionResult]]) -> TransactionResult:
        async def connected() -> TransactionResult:
            async with aclosing(EtcdClient(self._settings.etcd, "registry.etcd", self._settings.timeout_s)) as client:
                return await call(client)

        try:
            return asyncio.run(connected())
        except EtcdDenied as error:
            raise ConfigError(f"registry: {error}: it must read and write {self._key.decode()}") from None
        except EtcdError as error:
            raise RegistryUnavailable(f"registry: {error}") from None
