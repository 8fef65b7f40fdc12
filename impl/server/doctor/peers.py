"""The checks of other nodes for `amberio doctor`: whether they accept a link, and whether their clocks agree."""

import asyncio
import re
import secrets
import socket
import ssl
import time
from typing import Final

from impl.api.admin.examination import Finding
from impl.api.admin.findings import CLOCKS, Check, compare_clock
from impl.base.environment import RealNetwork
from impl.base.errors import PeerError
from impl.cluster.channel import Dialled
from impl.cluster.handshake import NONCE_CHARS, Dialling, Hello, LinkRefused
from impl.cluster.secret import Secret
from impl.config.agreed import agreed_values
from impl.config.schema import Address
from impl.config.settings import Settings

PEERS: Final = Check("peers")
ANSWER_S: Final = 10.0
CHANNEL: Final = "doctor"
"""The channel name of test links.

A node keeps only one link for each peer and channel, so a separate name keeps a test from replacing the links of a
running node.
"""
_FAILURES: Final = (OSError, TimeoutError, PeerError)


class Dialler:
    """A client that tests other nodes by connecting to them as the node `node_id`."""

    def __init__(self, settings: Settings, node_id: str, cluster_id: str, tls: ssl.SSLContext | None) -> None:
        self._settings = settings
        self._node_id = node_id
        self._cluster_id = cluster_id
        self._tls = tls

    async def check_new(self, node: str, address: Address) -> list[Finding]:
        """Open a test link to a peer, compare its clock, and return the findings.

        An unreachable peer is reported as unchecked and not as an error, because it may not have been started yet.
        """
        try:
            await self._greet(node, address)
        except LinkRefused as refused:
            return [*_of_refusal(node, address, refused), await self._check_clock(node, address)]
        except (ssl.SSLError, PeerError) as error:
            return [PEERS("error", *_explained(node, address, error))]
        except _FAILURES as error:
            text, remedy = _explained(node, address, error)
            return [PEERS("unchecked", f"{text}, so its secret, settings and clock are not compared", remedy)]
        return [PEERS("ok", f"{node} at {address} accepts a link"), await self._check_clock(node, address)]

    async def check_member(self, node: str, address: Address, link_error: str | None) -> list[Finding]:
        """Return the findings on a running node's link to a peer, and on that peer's clock.

        Args:
            link_error: The error of the existing link, or None if the link is up. This text is public and therefore
                vague, so a test link is opened to find the exact cause.
        """
        if link_error is None:
            return [PEERS("ok", f"{node} at {address} is linked"), await self._check_clock(node, address)]
        try:
            await self._greet(node, address)
        except LinkRefused as refused:
            return [*_of_refusal(node, address, refused), await self._check_clock(node, address)]
        except _FAILURES as error:
            return [PEERS("error", *_explained(node, address, error))]
        return list(PEERS.of_error(f"{node} at {address}: {link_error}", "try again; if it lasts, see both logs"))

    async def _greet(self, node: str, address: Address) -> None:
        """Complete a handshake with a peer, and close the link.

        The handshake claims disk generation 0, like a node without data, so the peer records nothing.
        """
        nonce, agreed = secrets.token_hex(NONCE_CHARS // 2), agreed_values(self._settings)
        hello = Hello(self._cluster_id, self._node_id, node, CHANNEL, 0, 0, nonce, settings=agreed)
        dialled = Dialled(Dialling(Secret(self._settings.auth.cluster_secret), hello), address.host)
        try:
            async with asyncio.timeout(ANSWER_S):
                await RealNetwork(lambda: self._tls).dial(lambda: dialled, address.host, address.port)
                dialled.confirm((await dialled.done)[1])  # or it would report a replayed greeting
        finally:
            dialled.abandon()

    async def _check_clock(self, node: str, address: Address) -> Finding:
        """Compare the local clock with the Date header of a peer's health response, which even a refusal has."""
        sent_s = time.time()
        try:
            async with asyncio.timeout(ANSWER_S):
                reader, writer = await asyncio.open_connection(address.host, address.port, ssl=self._tls)
                try:
                    writer.write(f"GET /_health HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n".encode())
                    head = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1")
                finally:
                    writer.transport.abort()
        except (*_FAILURES, EOFError, asyncio.LimitOverrunError):
            return CLOCKS("unchecked", f"{node} does not answer at {address}", "try again")
        date = re.search(r"\r\ndate: *(.*?)\r", head, re.IGNORECASE)
        return compare_clock(node, date[1] if date else "", sent_s, time.time())


def _of_refusal(node: str, address: Address, refused: LinkRefused) -> list[Finding]:
    detail = f" ({refused.detail})" if refused.detail else ""
    found = PEERS.of_error(refused, f"see the reason `{refused.reason}` in docs/operate/security.md")
    return [PEERS("error", f"{node} at {address}: {each.text}{detail}", each.remedy) for each in found]


def _explained(node: str, address: Address, error: Exception) -> tuple[str, str]:
    """Return a description of a connection failure, and its remedy."""
    subject = f"{node} at {address}"
    if isinstance(error, ssl.SSLError | PeerError):
        reason = getattr(error, "verify_message", None) or getattr(error, "reason", error)
        remedy = "check that this is its port for nodes, and that both have peer_tls with one authority, or neither"
        return f"{subject}: the handshake fails ({reason})", remedy
    if isinstance(error, ConnectionRefusedError):
        return f"{subject}: nothing listens there", f"start {node}; if it runs, check its bind_addr"
    if isinstance(error, socket.gaierror):
        return f"{subject}: the name is not known", "check its advertise_addr, and DNS"
    reason = "no answer" if isinstance(error, TimeoutError) else getattr(error, "strerror", None) or error
    return f"{subject} cannot be reached ({reason})", f"check that its machine is up, and port {address.port} is open"
