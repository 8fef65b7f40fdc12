"""The handshake in which two nodes authenticate each other, before a link carries any frame. No I/O.

    dialler  -> GET /internal/v1/rpc, Upgrade: amberio-rpc/15, its Hello and a proof
    responder -> 101, its own Hello and a proof over both
    dialler  -> an empty record, sealed with the session's key; only now does the responder trust it

A Hello names both nodes, the cluster and a fresh nonce; it contains everything that a link depends on. Proofs are HMACs
with the cluster's secret over the Hellos as they were sent, and over the sender's role. So a message that was recorded
earlier, meant for another node, or reflected to its sender proves nothing (RFC 9257, section 4, describes these
attacks). The session's keys, one for each direction, are derived from the same bytes, and so from both nonces. No clock
matters.

The protocol is that of the cluster version (version.py), which each Hello states. Both ends also name the newest
version of their release, in a header. No proof covers it: a wrong one only ends the link.

All nodes share one secret: any program that has it can pose as any node. Frames are authenticated, not encrypted; for
that there is TLS between nodes (`peer_tls`).
"""

import hmac
from collections.abc import Collection, Mapping
from typing import Final, Literal, get_args

import msgspec

from impl.base.errors import Unauthorised
from impl.cluster.secret import Secret
from impl.cluster.wire import Seal
from impl.protocol.upgrade import NEWEST, OLDEST, VERSIONS

TARGET: Final = "/internal/v1/rpc"
NEWEST_VERSION: Final = b"x-amberio-newest-version"
HELLO: Final = b"x-amberio-hello"
PROOF: Final = b"x-amberio-proof"
REFUSAL: Final = b"x-amberio-refusal"
DETAIL: Final = b"x-amberio-refusal-detail"
DETAIL_MAX: Final = 4000
NONCE_CHARS: Final = 32
TEXT_MAX: Final = 400
DISK_GENERATION_MAX: Final = 2**32
"""The highest disk generation that a handshake accepts, which is more than any node needs.

Above 2**43, incarnations would run out of numbers (impl/storage/records.py).
"""
_SAME_RELEASE: Final = "run the same release on both (docs/operate/deploy.md#upgrade)"
_NEEDS_A_STOP: Final = (
    "these releases cannot serve together, so the upgrade needs a stop: stop all nodes, and start them all with the "
    "newer release (docs/operate/deploy.md#upgrade)"
)

Reason = Literal[
    "version", "secret", "cluster", "name", "address", "settings", "disk_generation", "starting", "silence", "forged"
]
"""The reason why a link was refused or ended, which is also the label of amberio_link_refusals_total."""
REASONS: Final[tuple[Reason, ...]] = get_args(Reason)


class LinkRefused(Unauthorised):
    """A link between two nodes was refused by one of them.

    `reason` is a code for programs, and the message is for the operator of either node. Health checks show the message
    to any client, whereas `detail` is only logged.
    """

    def __init__(self, reason: Reason, text: str, detail: str = "") -> None:
        super().__init__(text)
        self.reason: Reason = reason
        self.detail = detail


class NodeIdentity(msgspec.Struct, frozen=True):
    """The identity that a node presents in handshakes. `settings` has the values from impl/config/agreed.py."""

    node_id: str
    incarnation: int
    cluster_digest: str
    """The digest of the cluster's first configuration, which even a node with empty disks knows."""
    settings: dict[str, str] = {}
    restored_epoch: int | None = None
    """The membership epoch of the backup from which the node was restored, if any. Only starting peers ask for it."""
    cluster_token: int | None = None
    """The random part of the cluster's id (impl/node/startup/bootstrap.py), or None until the node has learned it.

    The token is 0 in a cluster that was created before release 1.5.
    """
    is_withdrawn: bool = False
    """Whether the node has presented other settings before, and waits for these to be confirmed."""
    restored_watermarks: dict[str, int] = {}
    """The watermarks of the backup from which the node was restored (impl/node/startup/restored_epoch.py)."""

    @property
    def cluster_id(self) -> str:
        """The id that distinguishes the cluster from all others, even from those with the same configuration."""
        return _cluster_id(self.cluster_digest, self.cluster_token)


class Hello(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The handshake message of one end of a link, with its identity, the peer that it expects, and a 128-bit nonce."""

    cluster: str
    sender: str
    receiver: str
    channel: str
    incarnation: int
    disk_generation: int
    nonce: str
    epoch: int = 0
    settings: dict[str, str] = {}
    version: int = OLDEST
    cluster_token: int | None = None


class Seals(msgspec.Struct, frozen=True):
    """The message authenticators of one end of a link, for the records that it sends and those that it receives."""

    sending: Seal
    receiving: Seal


class Dialling:
    """The state of one handshake at the node that opens the connection. This class does no I/O."""

    def __init__(self, secret: Secret, hello: Hello) -> None:
        self._secret = secret
        self._key = secret.link_key
        self._hello = hello
        self._sent = msgspec.json.encode(hello)
        self.newest_version = OLDEST
        """The newest cluster version that the responder supports, once its response has been checked."""

    def request(self, host: str) -> bytes:
        """Return the HTTP upgrade request that starts the handshake, with this node's Hello and proof."""
        head = f"GET {TARGET} HTTP/1.1\r\nHost: {host}\r\n".encode()
        return head + _headers(self._hello.version, self._sent, _proof(self._key, b"dialler", self._sent))

    def check_response(self, head: bytes) -> tuple[Hello, Seals]:
        """Verify the status line and headers of the peer's response, and return its Hello and the session's seals.

        Raises:
            LinkRefused: The peer refused, does not know the secret, is incompatible, or is not the expected node.
        """
        status, headers = _parsed(head)
        if status != "101":
            raise _refusal(status, headers)
        received = headers.get(HELLO, b"")
        if not _is_right(headers, _proof(self._key, b"responder", self._sent, received)):
            raise LinkRefused(
                "secret", "the program that answers there does not know the cluster's secret; check the address"
            )
        hello, own = _decoded(received), self._hello
        if (hello.sender, hello.receiver, hello.cluster) != (own.receiver, own.sender, own.cluster):
            raise LinkRefused(
                "address", f"{hello.sender[:40]!r} answers there, not {own.receiver}; check its advertise_addr"
            )
        self.newest_version = _newest_version(headers)
        there, back = _seals(self._secret, self._sent, received)
        return hello, Seals(there, back)


class Greeting(msgspec.Struct, frozen=True):
    """The result of accepting a handshake: the dialler's Hello, the HTTP response to send, and the session's seals."""

    hello: Hello
    response: bytes
    seals: Seals


def greet(
    secret: Secret,
    own: NodeIdentity,
    disk_generation: int,
    nonce: str,
    members: Collection[str],
    headers: Mapping[bytes, bytes],
    *,
    epoch: int = 0,
    version: int = OLDEST,
) -> Greeting:
    """Verify the headers of an incoming request for a peer link, and return the response and the session's seals.

    The request could be a replay. Do not trust the dialler until it has sent a correctly sealed record.

    Args:
        nonce: A fresh random value for this handshake.
        members: The ids of the nodes that may connect. A node from an epoch later than `epoch` is also accepted.
        version: This node's cluster version.

    Raises:
        LinkRefused: The dialler's protocol, secret, cluster, node ids or agreed settings do not match.
    """
    spoken = [formats.link_protocol for formats in VERSIONS.values()]
    if (requested := headers.get(b"upgrade", b"nothing").decode("latin-1")[:40]) not in spoken:
        raise LinkRefused(
            "version", f"{own.node_id} speaks {' and '.join(spoken)}, the caller {requested!r}; {_NEEDS_A_STOP}"
        )
    received = headers.get(HELLO, b"")
    proved = next(
        (each for each in secret.accepted if _is_right(headers, _proof(each.link_key, b"dialler", received))), None
    )
    if proved is None:
        raise LinkRefused("secret", f"the caller's cluster_secret differs from that of {own.node_id}; use the same")
    hello = _decoded(received)
    # a node from a later epoch may have been added since
    _check(hello, own, (hello.sender,) if hello.epoch > epoch else members)
    if _newest_version(headers) < version:
        raise LinkRefused(
            "version",
            f"the cluster was finalized at version {version}, which {hello.sender} does not support; start "
            f"{hello.sender} with release {VERSIONS[version].release} or later",
        )
    reply = Hello(
        own.cluster_digest,
        own.node_id,
        hello.sender,
        hello.channel,
        own.incarnation,
        disk_generation,
        nonce,
        version=version,
    )
    response_hello = msgspec.json.encode(reply)
    proof = _proof(proved.link_key, b"responder", received, response_hello)
    response = b"HTTP/1.1 101 Switching Protocols\r\n" + _headers(version, response_hello, proof)
    there, back = _seals(proved, received, response_hello)
    return Greeting(hello, response, Seals(back, there))


def refusal(refused: LinkRefused) -> bytes:
    """Return the HTTP 403 response that tells a dialler why it was refused.

    The response is not authenticated, so the dialler may use the reason only for diagnostics.
    """
    stated = {REFUSAL: f"{refused.reason}: {refused}", DETAIL: refused.detail}
    escaped = {name: text.encode("ascii", "backslashreplace")[:DETAIL_MAX] for name, text in stated.items() if text}
    lines = (f"{name.decode()}: {_printable(text)}\r\n" for name, text in escaped.items())
    return f"HTTP/1.1 403 Forbidden\r\nConnection: close\r\nContent-Length: 0\r\n{''.join(lines)}\r\n".encode()


def differences(ours: Mapping[str, str], here: str, theirs: Mapping[str, str], there: str) -> dict[str, str]:
    """Compare two sets of agreed settings, and return a description of each difference, by key.

    `here` and `there` are phrases that name the sources of `ours` and `theirs`, such as "on n1".
    """
    keys = sorted(key for key in ours.keys() | theirs.keys() if ours.get(key) != theirs.get(key))
    return {key: f"{key} is {ours.get(key, 'unknown')} {here} but {theirs.get(key, 'unknown')} {there}" for key in keys}


def overheard(secret: Secret, request: bytes, response: bytes) -> tuple[Seal, Seal]:
    """Derive a session's seals from its recorded handshake, so that the simulator can read and edit frames.

    The first seal is for the records that the dialler sends, and the second for those of the responder.
    """
    (_, requested), (_, response_hello) = _parsed(request), _parsed(response)
    return _seals(secret, requested[HELLO], response_hello[HELLO])


def _check(hello: Hello, own: NodeIdentity, members: Collection[str]) -> None:
    node_id = own.node_id
    tokens = {hello.cluster_token, own.cluster_token} - {None}
    if hello.cluster != own.cluster_digest or len(tokens) > 1:
        theirs = _cluster_id(hello.cluster, hello.cluster_token)
        raise LinkRefused(
            "cluster",
            f"{node_id} is in cluster {own.cluster_id}, the caller in {theirs[:40]!r}; check addresses and disks",
        )
    if hello.receiver != node_id:
        raise LinkRefused(
            "address",
            f"this is {node_id}, and the caller dialled {hello.receiver[:40]!r}; check its advertise_addr and routes",
        )
    if hello.sender == node_id or hello.sender not in members:
        named = ", ".join(members)
        raise LinkRefused("name", f"{hello.sender[:40]!r} is not one of the other nodes that {node_id} knows: {named}")
    if differing := differences(hello.settings, f"on {hello.sender}", own.settings, f"on {node_id}"):
        text = f"{hello.sender} and {node_id} differ in {', '.join(differing)}; use the same on all nodes"
        raise LinkRefused("settings", text, "; ".join(differing.values()))
    if len(hello.nonce) != NONCE_CHARS or not 0 <= hello.disk_generation <= DISK_GENERATION_MAX:
        raise LinkRefused("version", f"{node_id} does not understand the greeting of {hello.sender}; {_SAME_RELEASE}")


def _cluster_id(digest: str, token: int | None) -> str:
    return f"{digest}-{token:015x}" if token else digest


def _proof(key: bytes, role: bytes, *texts: bytes) -> bytes:
    """Return the HMAC over a role and texts. Each text has a length prefix, so that boundaries cannot shift."""
    mac = hmac.new(key, role, "sha256")
    for text in texts:
        mac.update(len(text).to_bytes(4, "big") + text)
    return mac.digest()


def _seals(secret: Secret, dialled: bytes, response_hello: bytes) -> tuple[Seal, Seal]:
    """Derive the seal for records to the responder, and the seal for records to the dialler."""
    keys = (_proof(secret.link_key, way, dialled, response_hello) for way in (b"to responder", b"to dialler"))
    there, back = map(Seal, keys)
    return there, back


def _headers(version: int, hello: bytes, proof: bytes) -> bytes:
    upgrade = b"Connection: Upgrade\r\nUpgrade: %b\r\n" % VERSIONS[version].link_protocol.encode()
    newest = b"%b: %d\r\n" % (NEWEST_VERSION, NEWEST)
    return upgrade + newest + b"%b: %b\r\n%b: %b\r\n\r\n" % (HELLO, hello, PROOF, proof.hex().encode())


def _newest_version(headers: Mapping[bytes, bytes]) -> int:
    stated = headers.get(NEWEST_VERSION, b"")[:9]
    return int(stated) if stated.isdigit() else 0


def _is_right(headers: Mapping[bytes, bytes], proof: bytes) -> bool:
    return hmac.compare_digest(headers.get(PROOF, b""), proof.hex().encode())


def _decoded(encoded: bytes) -> Hello:
    try:
        hello = msgspec.json.decode(encoded, type=Hello)
    except msgspec.DecodeError as error:
        raise LinkRefused("version", f"the other node's greeting cannot be read: {error}; {_SAME_RELEASE}") from None
    if hello.version not in VERSIONS:
        raise LinkRefused("version", f"the other node has cluster version {hello.version}; {_SAME_RELEASE}")
    return hello


def _parsed(head: bytes) -> tuple[str, dict[bytes, bytes]]:
    """Return the status code of an HTTP response, and its headers with lower-case names."""
    first, *lines = head.split(b"\r\n")
    pairs = (line.partition(b": ") for line in lines)
    words = first.decode("latin-1").split()
    return words[1] if len(words) > 1 else "", {name.lower(): value for name, _, value in pairs}


def _refusal(status: str, headers: Mapping[bytes, bytes]) -> LinkRefused:
    """Return the error for a response that refuses a link, with the peer's reason made printable."""
    stated = _printable(headers.get(REFUSAL, b""))
    named, _, text = stated[:TEXT_MAX].partition(": ")
    for reason in REASONS:
        if reason == named:
            return LinkRefused(reason, f"it refuses the link: {text}", _printable(headers.get(DETAIL, b"")))
    return LinkRefused("version", f"it returned HTTP status {status[:20]!r}, so it is no node; check the address")


def _printable(value: bytes) -> str:
    return "".join(char if char.isprintable() else "?" for char in value.decode("latin-1"))
