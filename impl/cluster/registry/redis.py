"""The registry in Redis: one key, created with SET NX. It is as durable as Redis is configured to be (appendonly)."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, cast

import redis

from impl.base.errors import ConfigError, RegistryUnavailable
from impl.base.text_limits import split_url
from impl.config.cluster import RegistrySettings

PORT: Final = 6379


class RedisRegistry:
    """An `ExternalRegistry` that keeps the cluster record in Redis. Each call blocks, and opens a new connection."""

    def __init__(self, settings: RegistrySettings) -> None:
        own, parts = settings.redis, split_url(settings.redis.url)
        self.name = f"redis at {parts.hostname}:{parts.port or PORT}"
        self._key = f"{settings.namespace}:cluster"
        given: dict[str, object] = {"username": own.username or None, "password": own.password or None}
        if parts.scheme == "rediss" and own.ca_file is not None:
            given["ssl_ca_certs"] = str(own.ca_file)
        self._given = given
        self._url = own.url
        self._timeout_s = settings.timeout_s

    def create(self, record: bytes) -> tuple[bytes, bool]:
        """Store a record unless one exists, and return the stored record and whether this call created it.

        Raises RegistryUnavailable if Redis fails, and ConfigError if it rejects the login.
        """
        with self._connected() as client:
            is_ours = client.set(self._key, record, nx=True) is not None
            kept = client.get(self._key)
        if not isinstance(kept, bytes):
            raise RegistryUnavailable(f"registry: {self.name} has lost {self._key} again; check what removes its keys")
        return kept, is_ours

    def read(self) -> bytes | None:
        """Return the cluster record, or None if there is none yet. Raises RegistryUnavailable or ConfigError."""
        with self._connected() as client:
            return cast(bytes | None, client.get(self._key))

    @contextmanager
    def _connected(self) -> Iterator[redis.Redis]:
        try:
            client = redis.Redis.from_url(
                self._url,
                socket_timeout=self._timeout_s,
                socket_connect_timeout=self._timeout_s,
                retry=None,  # after a lost response it is unknown who won, so the client must not retry by itself
                **self._given,
            )
            try:
                yield client
            finally:
                client.close()
        except redis.AuthenticationError as error:
            raise ConfigError(
                f"registry: {self.name} denied access: {error}; check registry.redis.username and password"
            ) from None
        except redis.ResponseError as error:
            text = f"registry: {self.name} will not keep {self._key}: {error}; check this user's permissions"
            raise RegistryUnavailable(text) from None
        except (redis.RedisError, OSError) as error:
            text = f"registry: {self.name} does not answer: {error}; check registry.redis.url, or start it"
            raise RegistryUnavailable(text) from None
