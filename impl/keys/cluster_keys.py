"""Seals and unseals secrets for a whole cluster.

Keys come from each node's configuration and are never stored. The canary is a register with the ids of all keys in use:
a key is recorded there before it seals anything. So a node can tell that it has a wrong key, or lacks one, before a
client does; and it then seals nothing, as the other nodes might be unable to open it.
Spec: KeyRotation.
"""

from collections.abc import Callable
from typing import Final, Literal, Protocol

import msgspec

from impl.base.errors import KeyUnavailable, Overloaded
from impl.base.model import CONTROL_START, Attributes, Head, Stored
from impl.config.storage import DEFAULT_KEY
from impl.keys.master import SEALED, MasterKey, MasterKeys
from impl.protocol.events import Outcome
from impl.protocol.operations import Condition
from impl.protocol.upgrade import Feature

CANARY: Final = CONTROL_START + "canary"
TRIES_MAX: Final = 8


class KeyWriteResult(Protocol):
    """The result of a write."""

    @property
    def outcome(self) -> Outcome: ...


class KeyRegisters(Protocol):
    """The part of a node that `ClusterKeys` needs."""

    def has(self, feature: Feature) -> bool: ...
    async def head(self, path: str) -> Head | None: ...
    async def write(
        self,
        path: str,
        stored: Stored,
        *,
        condition: Condition,
        write_id: str | None,
        content_type: str,
        attributes: Attributes = (),
    ) -> KeyWriteResult: ...


State = Literal["active", "retiring", "retired", "abandoned"]
"""Only an active key may seal, and none becomes active again. No current data needs a retired one.

Data may need an abandoned one, but nodes do without it. If it is found again, a rotation retires it.
"""


class KeyUse(msgspec.Struct, frozen=True):
    """The canary's record of a key. `retired_ms` is when it was retired, by the cluster's time."""

    name: str
    state: State = "active"
    retired_ms: int = 0


Canary = dict[str, KeyUse]
"""The keys that the cluster has used, by id."""


class ClusterKeys:
    """The master keys of one node, checked against those that the cluster uses."""

    def __init__(self, node: KeyRegisters, keys: MasterKeys) -> None:
        self._node = node
        self.keys = keys

    async def seal(self, secret: bytes, context: str, name: str = DEFAULT_KEY) -> str:
        """A small secret as an ASCII text that any node can open with the same `context`, which says what it is for.

        Equal secrets with equal contexts give equal texts. Raises KeyUnavailable, and the errors of reads and writes.
        """
        return (await self.sealing_key(name)).seal(secret, context)

    async def seal_token(self, secret: bytes, context: str) -> str:
        """Seal a secret that is given to a client, in a text without the key's fingerprint. Raises as `seal` does.

        Until an upgrade from release 0.1 is finalized, the text is that of `seal`, which all nodes can open.
        """
        key = await self.sealing_key(DEFAULT_KEY)
        return key.seal_token(secret, context) if self._node.has(Feature.OPAQUE_TOKENS) else key.seal(secret, context)

    def open(self, sealed: str, context: str) -> bytes:
        """The secret. Raises KeyUnavailable; BadSeal if the text was altered, or sealed with another context."""
        return self.keys.open(sealed, context)

    async def resealed(self, text: str) -> str:
        """The text, with each sealed secret in it under the current version of its key. Raises as `seal`, `open` do."""
        for found in SEALED.finditer(text):
            old = self.keys.key_of(found[0])
            if (new := await self.sealing_key(old.name)) is not old:
                text = text.replace(found[0], new.encrypt(old.decrypt(found[0])))
        return text

    async def sealing_key(self, name: str) -> MasterKey:
        """The current version of a key, once the canary has it (spec: Record, Seal). Raises KeyUnavailable."""
        if (key := self.keys.current.get(name)) is None:
            raise KeyUnavailable(f"this node has no master key named {name!r}; add it to encryption.keys")
        await self.change_canary(lambda canary: self.recorded(canary, key))
        return key

    def recorded(self, canary: Canary, key: MasterKey) -> Canary:
        """The canary with an active key. Raises KeyUnavailable if this node must not seal with it."""
        self.require({key_id: use for key_id, use in canary.items() if use.name == key.name})
        use = canary.get(key.key_id, KeyUse(key.name))
        if use.state != "active":
            raise KeyUnavailable(
                f"this node's master key {key.name} is {use.state}; put a newer one first in encryption.keys"
            )
        return canary | {key.key_id: use}

    def missing(self, canary: Canary) -> list[str]:
        """The ids of the keys that the cluster needs and this node lacks."""
        needed = (key_id for key_id, use in canary.items() if use.state in ("active", "retiring"))
        return [key_id for key_id in needed if key_id not in self.keys.by_id]

    def require(self, canary: Canary) -> None:
        """Raises KeyUnavailable if any key is missing. Clients may see the message, so it has no fingerprints."""
        if missing := sorted({canary[key_id].name for key_id in self.missing(canary)}):
            raise KeyUnavailable(
                f"the cluster uses master keys that this node lacks: {', '.join(missing)}; add them to "
                "encryption.keys, and if auth.cluster_secret was changed, add the former one"
            )

    async def canary(self) -> Canary:
        """Read the canary."""
        return _canary_in(await self._node.head(CANARY))

    async def change_canary(self, edit: Callable[[Canary], Canary]) -> None:
        """Change the canary atomically; nothing is written if it stays the same. Raises Overloaded."""
        for _ in range(TRIES_MAX):
            head = await self._node.head(CANARY)
            canary, generation = _canary_in(head), 0 if head is None else head.generation
            if (changed := edit(canary)) == canary:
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
                return
        raise Overloaded("the list of master keys in use keeps changing; try again")


def _canary_in(head: Head | None) -> Canary:
    return {} if head is None or not head.body else msgspec.json.decode(head.body, type=Canary)
