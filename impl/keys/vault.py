"""A client that gets data keys from the Transit secrets engine of HashiCorp Vault, which keeps the master keys.

Nothing is cached, so revoking a key in Vault takes effect immediately. The client uses the endpoint `datakey`, because
`encrypt` would create any key that a user names.
"""

import asyncio
import base64
from concurrent.futures import ThreadPoolExecutor
from typing import Final

import msgspec

from impl.base.errors import KeyUnavailable, NoSuchMasterKey
from impl.base.text import BadText, read_text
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
    """A client that creates and unwraps data keys with one Transit secrets engine of HashiCorp Vault.

    Its methods raise NoSuchMasterKey if Vault rejects the request with status 400, and KeyUnavailable for any other
    failure.
    """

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
        """Generate a 32-byte data key, and return it both in plaintext and wrapped by Vault's master key `name`.

        The wrapped key is bound to `context` only if the master key has key derivation enabled.

        Raises:
            NoSuchMasterKey: Vault rejected the key.
            KeyUnavailable: The request failed for another reason.
        """
        key = await self._ask(f"datakey/plaintext/{name}", {}, context)
        if not key.ciphertext:
            raise KeyUnavailable("Vault returned no wrapped key; is encryption.vault.mount a Transit engine?")
        return key.plaintext, key.ciphertext

    async def open(self, name: str, wrapped: str, context: str) -> bytes:
        """Unwrap a data key from `new_key` with Vault's master key `name`, and return its plaintext.

        Raises:
            NoSuchMasterKey: Vault rejected the key, the wrapped text or the context.
            KeyUnavailable: The request failed for another reason.
        """
        return (await self._ask(f"decrypt/{name}", {"ciphertext": wrapped}, context)).plaintext

    async def _ask(self, target: str, fields: dict[str, str], context: str) -> _Key:
        fields = fields | {"context": base64.b64encode(context.encode()).decode()}
        try:
            async with asyncio.timeout(self._settings.timeout_s):  # includes the wait for a thread
                loop = asyncio.get_running_loop()
                status, response = await loop.run_in_executor(self._threads, self._post, target, fields)
        except BadText as error:
            raise KeyUnavailable(f"encryption.vault.token_file is {error}") from None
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
        token = read_text(settings.token_file).strip() if settings.token_file else settings.token
        headers = {"X-Vault-Token": token} | ({"X-Vault-Namespace": settings.namespace} if settings.namespace else {})
        url = f"{settings.address}/v1/{settings.mount}/{target}"
        with self._http.request("POST", url, json=fields, headers=headers, preload_content=False) as response:
            return response.status, msgspec.json.decode(response.read(RESPONSE_BYTES_MAX), type=_Response)
