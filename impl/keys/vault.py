"""Data keys from the Transit secrets engine of HashiCorp Vault, whose master keys never leave it.

Nothing is cached, so revoking a key there takes effect immediately. It uses `datakey` rather than `encrypt`, which
would create any key that a client names.
"""

import asyncio
import base64
from concurrent.futures import ThreadPoolExecutor
from typing import Final

import msgspec

from impl.base.errors import KeyUnavailable, NoSuchMasterKey
from impl.config.storage import VaultSettings

REQUEST_CONCURRENCY: Final = 16
RESPONSE_BYTES_MAX: Final = 64 * 1024
_KEY_BYTES: Final = 32


class _Key(msgspec.Struct):
    plaintext: bytes = b""
    ciphertext: str = ""


class _Response(msgspec.Struct):
    key: _Key = msgspec.field(name="data", default_factory=_Key)
    errors: list[str] = []


class Vault:
    """A client of one Transit engine. Its calls raise KeyUnavailable, or NoSuchMasterKey if Vault rejects the key."""

    def __init__(self, settings: VaultSettings) -> None:
        import urllib3  # lazy import: most nodes need no HTTP client

        self._settings = settings
        self._threads = ThreadPoolExecutor(REQUEST_CONCURRENCY, "vault")
        self._failures = (urllib3.exceptions.HTTPError, OSError, ValueError, msgspec.DecodeError)
        self._http = urllib3.PoolManager(
            maxsize=REQUEST_CONCURRENCY,
            timeout=settings.timeout_s,
            retries=False,
            ca_certs=None if settings.ca_file is None else str(settings.ca_file),
        )

    async def new_key(self, name: str, context: str) -> tuple[bytes, str]:
        """A new data key, and the same wrapped by the key `name`. Only derived keys bind it to `context`."""
        key = await self._ask(f"datakey/plaintext/{name}", {}, context)
        if not key.ciphertext:
            raise KeyUnavailable("Vault returned no wrapped key; is encryption.vault.mount a Transit engine?")
        return key.plaintext, key.ciphertext

    async def open(self, name: str, wrapped: str, context: str) -> bytes:
        """The data key that `new_key` wrapped."""
        return (await self._ask(f"decrypt/{name}", {"ciphertext": wrapped}, context)).plaintext

    async def _ask(self, target: str, fields: dict[str, str], context: str) -> _Key:
        fields = fields | {"context": base64.b64encode(context.encode()).decode()}
        try:
            async with asyncio.timeout(self._settings.timeout_s):  # includes the wait for a thread
                loop = asyncio.get_running_loop()
                status, response = await loop.run_in_executor(self._threads, self._post, target, fields)
        except self._failures as error:  # only its type: its text may quote the token
            raise KeyUnavailable(
                f"the request to Vault failed ({type(error).__name__}); check encryption.vault"
            ) from None
        if status == 200 and len(response.key.plaintext) == _KEY_BYTES:
            return response.key
        text = f"Vault answered {target} with {status}: {' '.join(' '.join(response.errors).split())[:200]}"
        raise NoSuchMasterKey(text) if status == 400 else KeyUnavailable(text)

    def _post(self, target: str, fields: dict[str, str]) -> tuple[int, _Response]:
        settings = self._settings
        token = settings.token_file.read_text(encoding="ascii").strip() if settings.token_file else settings.token
        headers = {"X-Vault-Token": token} | ({"X-Vault-Namespace": settings.namespace} if settings.namespace else {})
        url = f"{settings.address}/v1/{settings.mount}/{target}"
        with self._http.request("POST", url, json=fields, headers=headers, preload_content=False) as response:
            return response.status, msgspec.json.decode(response.read(RESPONSE_BYTES_MAX), type=_Response)
