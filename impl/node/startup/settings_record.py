"""A node's durable record of the agreed settings (impl/config/agreed.py) that its cluster has confirmed.

The handshake separates nodes that differ, but a node needs no link to serve a logged bucket, or slots that it holds
alone. So a node serves only with confirmed values, and all confirmed records of a cluster are equal:

- A node withdraws its record before it presents other values to any peer.
- New values are confirmed by a peer that serves with them, or else once all members present them at the same time.
  At different times is not enough: a member can go back while another still serves with the former values.
- A node without a confirmed record is new, or has new disks. For it a majority suffices, as a cluster may begin with
  one. Two majorities share a node, so each node counts for only one set of values: it records the first values that it
  presents, and it counts in no majority while its record is withdrawn.
"""

import asyncio
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
import structlog

from impl.base.environment import Disk
from impl.base.errors import ConfigError, PeerError
from impl.cluster.handshake import differences
from impl.cluster.peers import Peers
from impl.storage.layout import AGREED_SETTINGS

_RETIRED: Final = ("log.address", "None")
"""The key and default value of a removed setting, which the records of earlier releases contain."""

log = structlog.get_logger(__name__)


class _Content(msgspec.Struct, frozen=True):
    """The stored record: the last confirmed values, and whether the node has since been started with others.

    If `is_confirmed` is false, the node has never served, and `values` are the first that it has presented.
    """

    values: dict[str, str]
    is_withdrawn: bool = False
    is_confirmed: bool = True


class SettingsRecord:
    """A node's durable record of the confirmed values of the settings on which all nodes must agree.

    If the stored values differ from `values`, the constructor marks the record as withdrawn. The node must then not
    serve until the cluster confirms the new values.

    Args:
        disks: The file system of each data directory. Each directory has a copy of the record.
        values: The values with which the node is starting, by setting.

    Raises:
        ConfigError: The withdrawal cannot be written.
    """

    def __init__(self, disks: Mapping[Path, Disk], values: dict[str, str]) -> None:
        self._disks = disks
        self._own = _Content(values)
        self._found = {path: content for path, disk in disks.items() if (content := _read(path, disk))}
        earlier = next((each for each in self._found.values() if each.is_withdrawn or each.values != values), None)
        self.is_withdrawn = earlier is not None
        there = "in the cluster" if self._is_confirmed else "at this node's first start"
        self.changed = differences(values, "here", earlier.values, there) if earlier else {}
        """A description of each setting that differs from the record, by key."""
        if earlier is not None and self.changed:
            log.warning("agreed settings have changed", text="; ".join(self.changed.values()))
            if errors := self._write(msgspec.structs.replace(earlier, is_withdrawn=True)):
                raise ConfigError(f"the change of {', '.join(self.changed)} cannot be recorded: {errors}")

    def present(self) -> None:
        """Record the values if the node has no record. Call this before any peer sees them. Raises ConfigError."""
        if not self._found:
            errors = self._write(_Content(self._own.values, is_confirmed=False))
            if not self._found:
                raise ConfigError(f"the agreed settings cannot be recorded: {errors}")

    def may_serve(self, others: Collection[str], agreeing: Mapping[str, bool], is_disputed: bool) -> bool:
        """Return whether the cluster is known to have this node's agreed settings, so that the node may serve.

        An agreeing peer that already serves is enough. Otherwise, a node with a withdrawn record needs all members to
        agree, and a node with an unconfirmed or disputed record needs a majority.

        Args:
            others: The other members.
            agreeing: The peers that have presented equal values, each with whether it is serving. Peers with withdrawn
                records must be left out, unless all members have presented the values at the same time.
            is_disputed: True if a peer has presented different values, so that the record may be from an old backup.
        """
        if any(agreeing.values()):
            return True
        count = sum(node in agreeing for node in others)
        if self.is_withdrawn:
            return count == len(others)
        return (self._is_confirmed and not is_disputed) or 2 * (count + 1) > len(others) + 1

    def confirm(self) -> None:
        """Record that the cluster has this node's values. If that fails, the next start asks the peers again."""
        self.is_withdrawn = False
        if errors := self._write(self._own):
            log.warning("the agreed settings are not recorded", reason=errors)

    @property
    def _is_confirmed(self) -> bool:
        return any(content.is_confirmed for content in self._found.values())

    def _write(self, content: _Content) -> str:
        """Write the record to each disk that lacks it, and return the error messages, or "" if there were none."""
        errors = []
        for directory, disk in self._disks.items():
            try:
                if self._found.get(directory) != content:
                    disk.write_durably(directory / AGREED_SETTINGS, [msgspec.json.encode(content)])
                    self._found[directory] = content
            except OSError as error:
                errors.append(f"{directory}: {error.strerror}")
        return "; ".join(errors)


class Presenting:
    """Finds the peers that all run with this node's agreed settings at one moment, by polling them twice.

    A link ends when either process ends. Peers that answer two consecutive polls, each over an unchanged link,
    therefore all ran with these values between the polls. A peer that serves counts immediately, because its values
    cannot be changed without this node.
    """

    def __init__(self) -> None:
        self.agreeing: dict[str, bool] = {}
        """The peers that the last poll has confirmed to have this node's values, each with whether it is serving."""
        self._links: dict[str, object] = {}

    async def poll(self, peers: Peers, nodes: Collection[str], timeout_s: float) -> None:
        """Poll the nodes, and set `agreeing` to those that serve, or that responded over the same link last time."""
        links: dict[str, object] = {}
        agreeing = {}

        async def ask(node: str) -> None:
            with suppress(PeerError):
                is_serving = (await peers.ask_disk_generation(node, timeout_s)).is_serving
                link = links[node] = peers.link_to(node)
                if is_serving or (link is not None and link is self._links.get(node)):
                    agreeing[node] = is_serving

        await asyncio.gather(*map(ask, nodes))
        self.agreeing, self._links = agreeing, links


def has_confirmed_settings(directory: Path, disk: Disk) -> bool:
    """Return whether a data directory has had confirmed settings, so that its node may have served."""
    content = _read(directory, disk)
    return content is not None and content.is_confirmed


def _read(directory: Path, disk: Disk) -> _Content | None:
    try:
        stored = msgspec.json.decode(disk.read(directory / AGREED_SETTINGS), type=_Content)
    except FileNotFoundError:
        return None
    except (OSError, ValueError, msgspec.DecodeError):
        return _Content({}, is_withdrawn=True)
    return msgspec.structs.replace(stored, values=dict(each for each in stored.values.items() if each != _RETIRED))
