"""Seals and opens secrets for a whole cluster.

Keys come from each node's configuration and are never stored. The canary is a register with the ids of all keys in use:
a key is recorded there before it seals anything. So a node can tell that it has a wrong key, or lacks one, before a
client does; and it then seals nothing, as the other nodes might be unable to open it.
"""

from collections.abc import Mapping
from typing import Final, Protocol

from impl.errors import KeyUnavailable, Overloaded
from impl.keys.master import MasterKey, MasterKeys
from impl.keys.settings import DEFAULT_KEY
from impl.model import CONTROL_START, Attributes, Head, Stored
from impl.protocol.change import Condition
from impl.protocol.events import Outcome

CANARY: Final = CONTROL_START + "canary"
TRIES_MAX: Final = 8


class Written(Protocol):
    """The result of a write."""

    @property
    def outcome(self) -> Outcome: ...


class Registers(Protocol):
    """What the canary needs of a node."""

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
    ) -> Written: ...


class ClusterKeys:
    """The master keys of one node, checked against those that the cluster uses."""

    def __init__(self, node: Registers, keys: MasterKeys) -> None:
        self._node = node
        self.keys = keys

    def take_over(self, keys: MasterKeys) -> None:
        """Use the keys of a reloaded configuration."""
        self.keys = keys

    async def seal(self, secret: bytes, context: str, name: str = DEFAULT_KEY) -> str:
        """A small secret as an ASCII text that any node can open with the same `context`, which says what it is for.

        Equal secrets with equal contexts give equal texts. Raises KeyUnavailable, and the errors of reads and writes.
        """
        return (await self.sealing_key(name)).seal(secret, context)

    def open(self, sealed: str, context: str) -> bytes:
        """The secret. Raises KeyUnavailable; BadSeal if the text was altered, or sealed with another context."""
        return self.keys.open(sealed, context)

    async def sealing_key(self, name: str) -> MasterKey:
        """The current version of a key, once the canary has it. Raises KeyUnavailable."""
        if (key := self.keys.current.get(name)) is None:
            raise KeyUnavailable(f"this node has no master key named {name!r}; add it to encryption.keys")
        for _ in range(TRIES_MAX):
            generation, in_use = await self._read()
            self._require({key_id: other for key_id, other in in_use.items() if other == name})
            if key.key_id in in_use or await self._write(generation, in_use | {key.key_id: name}):
                return key
        raise Overloaded("the list of master keys in use keeps changing; try again")

    def _require(self, in_use: Mapping[str, str]) -> None:
        if missing := [f"{name} ({key_id})" for key_id, name in in_use.items() if key_id not in self.keys.by_id]:
            raise KeyUnavailable(
                f"the cluster uses master keys that this node lacks: {', '.join(missing)}; add them to "
                "encryption.keys, and if auth.cluster_secret was changed, add the former one"
            )

    async def _read(self) -> tuple[int, dict[str, str]]:
        """The canary's generation, and the names of the keys in use by id."""
        head = await self._node.head(CANARY)
        return (0, {}) if head is None else (head.generation, dict(head.attributes))

    async def _write(self, generation: int, in_use: Mapping[str, str]) -> bool:
        written = await self._node.write(
            CANARY,
            Stored(b"", (), 0, f"canary-{generation + 1}"),
            condition=Condition("generation_is", generation=generation),
            write_id=None,
            content_type="",
            attributes=tuple(in_use.items()),
        )
        return written.outcome != "refused"
