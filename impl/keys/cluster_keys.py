"""Sealing (encryption) of secrets, so that every node of the cluster can open them (spec: KeyRotation.tla).

Master keys come from each node's configuration, and are never stored. The *canary* is a register that lists the ids of
all keys in use, and a key is recorded there before it seals anything. A node can therefore detect a wrong or missing
key before a client does. Such a node refuses to seal, because the other nodes might be unable to open the result.
"""

from collections.abc import Awaitable, Callable
from typing import Final, Literal, Protocol

import msgspec

from impl.base.errors import KeyUnavailable, Overloaded
from impl.base.model import CONTROL_START, Attributes, Head, Stored
from impl.config.storage import DEFAULT_KEY
from impl.keys.master import SEALED, MasterKey, MasterKeys
from impl.protocol.events import Outcome
from impl.protocol.operations import Condition

CANARY: Final = CONTROL_START + "canary"
TRIES_MAX: Final = 8


class KeyWriteResult(Protocol):
    """The result of `KeyRegisters.write`. Its `outcome` is "refused" if the write's condition was false."""

    @property
    def outcome(self) -> Outcome: ...


class KeyRegisters(Protocol):
    """The operations of a node through which `ClusterKeys` reads and updates the replicated list of keys in use."""

    async def head(self, path: str) -> Head | None:
        """Return the current head of a path with its inline body, or None if the path was never written."""

    async def write(
        self,
        path: str,
        stored: Stored,
        *,
        condition: Condition,
        write_id: str | None,
        content_type: str,
        attributes: Attributes = (),
    ) -> KeyWriteResult:
        """Atomically write a body to a path if `condition` holds, and otherwise return the outcome "refused"."""


State = Literal["active", "retiring", "retired", "abandoned"]
"""The stage of a master key in its rotation.

Only an active key may seal, and no key becomes active again. A retiring key is still needed to open secrets. No current
data needs a retired key. Data may need an abandoned key, but nodes run without it. If an abandoned key is found again,
a rotation retires it.
"""


class KeyUse(msgspec.Struct, frozen=True):
    """The cluster's record of one master key. `retired_ms` is the cluster time of its retirement, or 0."""

    name: str
    state: State = "active"
    retired_ms: int = 0


Canary = dict[str, KeyUse]
"""The content of the canary register: the record of each master key that the cluster has used, by key id."""


def needed(canary: Canary) -> dict[str, str]:
    """Return the name of each master key that every node must have, by key id: the active and the retiring keys."""
    return {key_id: use.name for key_id, use in canary.items() if use.state in ("active", "retiring")}


class ClusterKeys:
    """The service that seals and opens secrets with a node's master keys.

    Before it seals anything, it checks the keys against the *canary*, the replicated list of the keys that the cluster
    uses.
    """

    def __init__(self, node: KeyRegisters, keys: MasterKeys) -> None:
        self._node = node
        self.keys = keys
        self.on_canary: Callable[[Canary], Awaitable[None]] | None = None
        """A hook that is awaited with the canary's content, each time that it has been read or changed."""

    async def seal(self, secret: bytes, context: str, name: str = DEFAULT_KEY) -> str:
        """Encrypt a small secret with the master key `name`, and return ASCII text that any node can `open`.

        `context` states the secret's purpose, and `open` requires the same context. The encryption is deterministic, so
        equal secrets with equal contexts give equal texts. Errors from reading or writing the cluster's list of keys
        propagate.

        Raises:
            KeyUnavailable: This node lacks a needed version of the key, or its current version is no longer active.
        """
        return (await self.sealing_key(name)).seal(secret, context)

    async def seal_token(self, secret: bytes, context: str) -> str:
        """Encrypt a secret with the default key, and return a token for a client that hides the key's fingerprint.

        The errors are those of `seal`.
        """
        return (await self.sealing_key(DEFAULT_KEY)).seal_token(secret, context)

    def open(self, sealed: str, context: str) -> bytes:
        """Decrypt a result of `seal` or `seal_token`, and return the secret.

        Raises:
            KeyUnavailable: This node lacks the master key that the text names.
            BadSeal: The text was altered, was sealed with another context, or is a token whose key has been removed.
        """
        return self.keys.open(sealed, context)

    async def resealed(self, text: str) -> str:
        """Return `text` with every sealed secret in it re-encrypted under the current version of its master key.

        Tokens are left unchanged.

        Raises:
            KeyUnavailable: This node lacks the old key, or may not seal with the current one.
            BadSeal: A secret was altered.
        """
        for found in SEALED.finditer(text):
            old = self.keys.key_of(found[0])
            if (new := await self.sealing_key(old.name)) is not old:
                text = text.replace(found[0], new.encrypt(old.decrypt(found[0])))
        return text

    async def sealing_key(self, name: str) -> MasterKey:
        """Return the current version of a master key, after recording it in the cluster's list of keys in use.

        Spec: Record, Seal.

        Raises:
            KeyUnavailable: This node lacks a needed version of the key, or its current version is no longer active.
        """
        if (key := self.keys.current.get(name)) is None:
            raise KeyUnavailable(f"this node has no master key named {name!r}; add it to encryption.keys")
        await self.change_canary(lambda canary: self.recorded(canary, key))
        return key

    def recorded(self, canary: Canary, key: MasterKey) -> Canary:
        """Return the cluster's list of keys with `key` included as an active key. Nothing is written.

        Raises:
            KeyUnavailable: The key is no longer active, or this node lacks another needed version of the same name.
        """
        self.require({key_id: use for key_id, use in canary.items() if use.name == key.name})
        use = canary.get(key.key_id, KeyUse(key.name))
        if use.state != "active":
            raise KeyUnavailable(
                f"this node's master key {key.name} is {use.state}; put a newer one first in encryption.keys"
            )
        return canary | {key.key_id: use}

    def missing(self, canary: Canary) -> list[str]:
        """Return the ids of the active and retiring keys in the cluster's list that this node lacks."""
        return [key_id for key_id in needed(canary) if key_id not in self.keys.by_id]

    def require(self, canary: Canary) -> None:
        """Raise KeyUnavailable if this node lacks any active or retiring key in the cluster's list.

        Clients may see the message, so it has the names of the keys but not their fingerprints.
        """
        if missing := sorted({canary[key_id].name for key_id in self.missing(canary)}):
            raise KeyUnavailable(
                f"the cluster uses master keys that this node lacks: {', '.join(missing)}; add them to "
                "encryption.keys, and if auth.cluster_secret was changed, add the former one"
            )

    async def canary(self) -> Canary:
        """Read the canary, the replicated record of each master key that the cluster has used, by key id."""
        await self._report(canary := _canary_in(await self._node.head(CANARY)))
        return canary

    async def change_canary(self, edit: Callable[[Canary], Canary]) -> None:
        """Atomically replace the cluster's list of keys with the result of `edit`, unless that result is unchanged.

        `edit` is called again after a concurrent change, and must not modify its argument.

        Raises:
            Overloaded: All `TRIES_MAX` attempts conflicted with concurrent changes.
        """
        for _ in range(TRIES_MAX):
            head = await self._node.head(CANARY)
            canary, generation = _canary_in(head), 0 if head is None else head.generation
            if (changed := edit(canary)) == canary:
                await self._report(canary)
                return
            body = msgspec.json.encode(changed)
            written = await self._node.write(
                CANARY,
                Stored(body, (), len(body), f"canary-{generation + 1}"),
                condition=Condition("generation_is", generation=generation),
                write_id=None,
                content_type="application/json",
            )
            if written.outcome != "refused":
                await self._report(changed)
                return
        raise Overloaded("the list of master keys in use keeps changing; try again")

    async def _report(self, canary: Canary) -> None:
        if self.on_canary is not None:
            await self.on_canary(canary)


def _canary_in(head: Head | None) -> Canary:
    return {} if head is None or not head.body else msgspec.json.decode(head.body, type=Canary)
