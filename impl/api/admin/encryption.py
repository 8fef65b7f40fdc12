"""The admin operations on master keys. They never carry key material, which only the nodes' configurations hold."""

from typing import Literal

import msgspec

from impl.api.admin.endpoints import endpoint
from impl.api.admin.relay import OfNode, Relay
from impl.base.environment import Clock
from impl.base.errors import InvalidArgument, PeerError
from impl.keys.cluster_keys import KeyUse, State
from impl.node.interface import Node
from impl.services.encryption.rotation import Rotation

ShownState = State | Literal["unused", "needed for history"]


class MasterKeyStatus(msgspec.Struct, frozen=True):
    """The status of one version of a master key.

    `state` applies to the whole cluster. `here` says whether the responding node encrypts with this version, only
    decrypts with it, or lacks it.
    """

    key_id: str
    name: str
    state: ShownState
    here: Literal["encrypts", "decrypts", "absent"]


class MasterKeyList(msgspec.Struct, frozen=True):
    """The master keys and the progress of their rotation, as the responding node sees them.

    `missing` has the ids of the keys that the node needs but lacks. `resealed` counts what the node has re-encrypted
    since it started. `obstacles` has the reasons why the node cannot finish a rotation.
    """

    keys: list[MasterKeyStatus]
    missing: list[str]
    resealed: int
    obstacles: list[str]


class LostKey(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to abandon a master key that no node has any more."""

    key_id: str


class EncryptionAdmin:
    """The section of the admin API that lists, rotates and abandons master keys.

    `history_s` is how long earlier states of logged buckets stay readable, or 0 if there is no log tier.
    """

    def __init__(self, node: Node, rotation: Rotation, relay: Relay, clock: Clock, history_s: float) -> None:
        self._node = node
        self._relay = relay
        self._clock = clock
        self._history_s = history_s
        self._rotation = rotation

    @endpoint("GET", "/encryption/keys", "ListMasterKeys")
    async def keys(self) -> MasterKeyList:
        """List the master keys that the responding node has or that the cluster has used."""
        cluster = self._rotation.keys
        canary, ours = await cluster.canary(), cluster.keys
        listed = [
            MasterKeyStatus(
                key_id,
                key.name,
                self._state(canary[key_id]) if key_id in canary else "unused",
                "encrypts" if key is ours.current[key.name] else "decrypts",
            )
            for key_id, key in ours.by_id.items()
        ]
        absent = {key_id: use for key_id, use in canary.items() if key_id not in ours.by_id}
        listed += [MasterKeyStatus(key_id, use.name, self._state(use), "absent") for key_id, use in absent.items()]
        obstacles = self._rotation.obstacles if any(key.state == "retiring" for key in listed) else []
        return MasterKeyList(listed, cluster.missing(canary), self._rotation.resealed, obstacles)

    @endpoint("GET", "/nodes/{node}/encryption/keys", "ListNodeMasterKeys", needs=("admin:ListMasterKeys",))
    async def of_node(self, params: OfNode) -> dict[str, str]:
        """Return a map from the name of each master key to the id of the version that a node encrypts with."""
        return {name: key.key_id for name, key in self._rotation.keys.keys.current.items()}

    @endpoint("POST", "/encryption/rotate", "RotateMasterKeys")
    async def rotate(self) -> MasterKeyList:
        """Start or resume retiring all but the first version of each key in this node's configuration."""
        older = (key for key in (await self.keys()).keys if key.here == "decrypts")
        if names := {key.name for key in older if key.state in ("active", "unused")}:
            await self._require_same_keys(names)
        await self._rotation.begin()
        return await self.keys()

    @endpoint("DELETE", "/encryption/keys/{key_id}", "AbandonMasterKey")
    async def abandon(self, params: LostKey) -> MasterKeyList:
        """Continue without a lost master key. Its data stays unreadable until the key is configured again."""
        await self._rotation.abandon(params.key_id)
        return await self.keys()

    async def _require_same_keys(self, names: set[str]) -> None:
        """Check that all serving nodes encrypt with the same versions of the named master keys as this node.

        A node that lacks the new version could not read resealed data. A node that lists another version first could
        not write.

        Raises:
            PeerError: A node's keys could not be queried.
            InvalidArgument: A node encrypts with another version.
        """
        current, failures = await self._relay.call_all(self.of_node, OfNode)
        for node in self._node.membership().serving:
            if node not in current:
                reason = failures.get(node, "it has just been added")
                raise PeerError(f"the master keys of {node} are unknown: {reason}; start it, or declare it dead")
            for name, key in self._rotation.keys.keys.current.items():
                if name in names and current[node].get(name) != key.key_id:
                    raise InvalidArgument(
                        f"{node} does not encrypt with the master key {name} ({key.key_id}); put that first in "
                        "encryption.keys on every node, and reload them"
                    )

    def _state(self, use: KeyUse) -> ShownState:
        """Return the state of a key to show to operators.

        A retired key is "needed for history" until the log entries of its time expire, because log entries cannot be
        resealed.
        """
        is_in_log = self._history_s and self._clock.now_ms() < use.retired_ms + 1000 * self._history_s
        return "needed for history" if is_in_log else use.state
