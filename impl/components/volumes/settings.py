"""The section `volumes` of the configuration."""

from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, ClassVar, Final, Literal, Self, get_args

from impl.config.cluster import NodeSettings
from impl.config.schema import MIB, Match, Range, Seconds, Section
from impl.config.settings import ComponentSection, Settings
from impl.config.source import HIDDEN, Source
from impl.config.tls import PeerTlsSettings

BlockProtocol = Literal["nbd", "iscsi", "nvme"]
PROTOCOLS: Final[tuple[BlockProtocol, ...]] = get_args(BlockProtocol)
_CHAP_SECRET: Final = Match(".{12,}", "it is too short; use 12 random characters or more")
"""The rule for the length of a CHAP secret. RFC 7143, section 9.2.1, requires 96 bits."""


class ChapAccount(Section, frozen=True):
    """The CHAP credentials of an iSCSI user."""

    user: str
    """The name of an iSCSI user."""
    secret: Annotated[str, _CHAP_SECRET]
    """The CHAP secret with which the user authenticates, at least 12 characters long."""
    target_secret: Annotated[str, _CHAP_SECRET] = ""
    """The secret with which the node authenticates to the user in mutual CHAP, under the name `amberio`."""

    def validated(self, source: Source) -> Self:
        if self.secret and self.secret == self.target_secret:
            source.error("target_secret", HIDDEN, "it equals secret, which allows a reflection attack; use another")
        return self


class VolumeSettings(ComponentSection, frozen=True):
    """Block volumes (docs/use/volumes.md). NBD clients authenticate by `tls`, and iSCSI clients by `chap`."""

    KEY: ClassVar[str] = "volumes"

    anonymous: tuple[BlockProtocol, ...] = ()
    """The block protocols that clients may use without authentication. Use this only on trusted networks."""
    tls: PeerTlsSettings | None = None
    chap: tuple[ChapAccount, ...] = ()
    cache_bytes: Annotated[int, Range(0, 2**50)] = 128 * MIB
    """The size of the read cache that all volumes at a node share."""
    timeout_s: Seconds = 30.0
    """The time for which a request to a volume waits for a quorum, or for the origin, before it fails."""
    waits_for_origin: bool = True
    """Whether durable writes to volumes wait for the checkpoint's origin, if its mode is `write_through`.

    With false, writes are much faster, but the loss of the site loses those since the last checkpoint of volumes.
    """
    collect_every_s: Seconds = 3600.0
    """The interval between scans for unreferenced extents."""
    trace_file: Path | None = None
    """A file to which all nodes append the events of `Volume.tla`. This is meant for tests on one machine."""

    def check_cluster(self, source: Source, settings: Settings) -> None:
        """Check that clients can authenticate for each protocol that some node serves."""
        served = {protocol for node in settings.nodes for protocol, _ in node.block_bind_addrs}
        for protocol, means, remedy in (
            ("nbd", self.tls, "give volumes.tls, or "),
            ("iscsi", self.chap, "give volumes.chap, or "),
            ("nvme", None, ""),
        ):
            if protocol in served and not means and protocol not in self.anonymous:
                why = f"no client could authenticate at {protocol}_bind_addr"
                source.error("anonymous", list(self.anonymous), f"{why}; {remedy}add {protocol} on a trusted network")

    def anonymous_listeners(self) -> tuple[str, ...]:
        return tuple(f"{protocol}_bind_addr" for protocol in self.anonymous)

    def certificates(self, node: NodeSettings) -> Mapping[str, PeerTlsSettings]:
        return {"volumes.tls": self.tls} if self.tls and node.nbd_bind_addr else {}
