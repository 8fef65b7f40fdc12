"""The registry in etcd: one key, created in a transaction that compares its create revision with 0.

It uses etcd's JSON gateway (etcd.io/docs, "Why gRPC gateway"), which every etcd from 3.4 on serves under /v3.
"""

import base64
from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import urlsplit

import msgspec
import urllib3

from impl.config.cluster import RegistrySettings
from impl.errors import ConfigError, RegistryUnavailable

UNAUTHENTICATED: Final = 16
PERMISSION_DENIED: Final = 7
INVALID_ARGUMENT: Final = 3
"""Codes of gRPC; etcd calls a wrong password an invalid argument."""


class EtcdRegistry:
    """See `agreement.Registry`."""

    def __init__(self, settings: RegistrySettings) -> None:
        self._settings = settings.etcd
        self._timeout_s = settings.timeout_s
        self._key = f"/{settings.namespace}/cluster"
        self.name = f"etcd at {', '.join(urlsplit(endpoint).netloc for endpoint in self._settings.endpoints)}"

    def create(self, record: bytes) -> tuple[bytes, bool]:
        """See `agreement.Registry`."""
        key = _text(self._key.encode())
        transaction = {
            "compare": [{"key": key, "target": "CREATE", "result": "EQUAL", "create_revision": "0"}],
            "success": [{"request_put": {"key": key, "value": _text(record)}}],
            "failure": [{"request_range": {"key": key}}],
        }
        return self._decided(self._call("/v3/kv/txn", transaction), record)

    def read(self) -> bytes | None:
        """See `embedded.ExternalRegistry`."""
        found = self._call("/v3/kv/range", {"key": _text(self._key.encode())}).get("kvs")
        return base64.b64decode(found[0]["value"]) if found else None

    def _call(self, target: str, asked: object) -> Mapping[str, Any]:
        ca_file = self._settings.ca_file
        with urllib3.PoolManager(
            timeout=urllib3.Timeout(total=self._timeout_s),
            retries=False,
            cert_reqs="CERT_REQUIRED",
            ca_certs=None if ca_file is None else str(ca_file),
        ) as http:
            failures = []
            for endpoint in self._settings.endpoints:
                try:
                    return self._ask(http, endpoint, target, asked)
                except (urllib3.exceptions.HTTPError, OSError) as error:
                    failures.append(f"{urlsplit(endpoint).netloc}: {_brief(error)}")
        raise RegistryUnavailable(
            f"registry: etcd does not answer: {'; '.join(failures)}; check registry.etcd.endpoints, or start it"
        )

    def _decided(self, response: Mapping[str, Any], record: bytes) -> tuple[bytes, bool]:
        """The result of the transaction."""
        if response.get("succeeded"):
            return record, True
        try:
            return base64.b64decode(response["responses"][0]["response_range"]["kvs"][0]["value"]), False
        except (KeyError, IndexError, TypeError, ValueError):
            raise RegistryUnavailable(
                f"registry: {self.name} sent an invalid response; is it etcd 3.4 or later?"
            ) from None

    def _ask(self, http: urllib3.PoolManager, endpoint: str, target: str, asked: object) -> Mapping[str, Any]:
        headers = {"content-type": "application/json"}
        if self._settings.username and target != "/v3/auth/authenticate":
            access = {"name": self._settings.username, "password": self._settings.password}
            headers["authorization"] = str(self._ask(http, endpoint, "/v3/auth/authenticate", access).get("token", ""))
        reply = http.request("POST", endpoint + target, body=msgspec.json.encode(asked), headers=headers)
        try:
            response = msgspec.json.decode(reply.data, type=dict[str, Any])
        except msgspec.DecodeError:
            response = {"error": f"HTTP status {reply.status}, and no JSON"}
        if reply.status == 200:
            return response
        text = str(response.get("error") or response.get("message"))[:200]
        if response.get("code") in (UNAUTHENTICATED, PERMISSION_DENIED, INVALID_ARGUMENT):
            where = f"etcd at {urlsplit(endpoint).netloc}"
            raise ConfigError(
                f"registry: {where} denied access: {text}; check registry.etcd.username and password, and that the "
                f"user may read and write {self._key}"
            )
        raise OSError(text)


def _text(raw: bytes) -> str:
    return base64.b64encode(raw).decode()


def _brief(error: Exception) -> str:
    """The cause, without urllib3's own objects, which its texts begin with."""
    return str(error).rpartition(">: ")[2] or type(error).__name__
