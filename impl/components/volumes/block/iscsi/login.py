"""iSCSI's login phase: CHAP, and the negotiation of parameters (RFC 7143, sections 6, 12 and 13)."""

import base64
import hashlib
import hmac
from collections.abc import Awaitable, Callable, Mapping
from enum import IntEnum
from typing import Final

from impl.base.environment import Random
from impl.components.volumes.block.iscsi.wire import (
    CONTINUE,
    FINAL,
    SEGMENT_BYTES_MAX,
    Header,
    Link,
    Opcode,
    Pdu,
    parse_keys,
    render_keys,
)
from impl.components.volumes.block.serving import ANONYMOUS, ProtocolViolation
from impl.components.volumes.settings import VolumeSettings

SECURITY, FULL_FEATURE = 0, 3
PORTAL_GROUP: Final = 1
TEXT_BYTES_MAX: Final = 64 * 1024
NAME_BYTES_MAX: Final = 223
CHAP_HASHES: Final = {"7": "sha256", "6": "sha1", "5": "md5"}
DECLARED: Final = ("InitiatorName", "InitiatorAlias", "TargetName", "SessionType")
FIXED: Final = {
    "MaxConnections": "1",
    "InitialR2T": "Yes",
    "MaxOutstandingR2T": "1",
    "DataPDUInOrder": "Yes",
    "DataSequenceInOrder": "Yes",
    "ErrorRecoveryLevel": "0",
    "DefaultTime2Retain": "0",
    "IFMarker": "No",
    "OFMarker": "No",
}
"""The login keys to which the target always responds with its own value, whatever the initiator offered."""


class Status(IntEnum):
    """The status of an unsuccessful iSCSI login: its class in the high byte, and its detail in the low byte."""

    MOVED = 0x0101
    INITIATOR_ERROR = 0x0200
    AUTHENTICATION_FAILED = 0x0201
    FORBIDDEN = 0x0202
    NOT_FOUND = 0x0203
    MISSING_PARAMETER = 0x0207
    NO_SUCH_SESSION = 0x020A
    UNAVAILABLE = 0x0301


class LoginRefused(ProtocolViolation):
    """An iSCSI login has failed or is redirected. `status` and the text `keys` are sent to the initiator."""

    def __init__(self, status: Status, reason: str, **keys: str) -> None:
        super().__init__(f"iSCSI login: {reason}")
        self.status = status
        self.keys = keys


class Login:
    """The login phase of one iSCSI connection, which authenticates the initiator and negotiates parameters.

    Attributes:
        client: The authenticated identity, "chap:USER" or "anonymous".
        port: The name of the initiator port.
        declared: The initiator's values of the DECLARED keys, such as TargetName.
    """

    def __init__(self, link: Link, settings: VolumeSettings, random: Random) -> None:
        self.client = ANONYMOUS
        self.port = ""
        self.declared: dict[str, str] = {}
        self._link = link
        self._settings = settings
        self._challenge = bytes.fromhex(random.token())
        self._session = int(random.token(), 16) % 0xFFFF + 1
        self._hash = ""
        self._needs_chap = "iscsi" not in settings.anonymous
        self._digests: dict[str, str] = {}
        self._text = b""

    async def run(self, admit: Callable[[], Awaitable[None]]) -> None:
        """Exchange login PDUs until the connection enters the full feature phase.

        `admit` is awaited before the final response, and may raise LoginRefused.

        Raises:
            ProtocolViolation: The initiator broke the protocol, or the login was refused (LoginRefused).
        """
        while True:
            request = await self._link.receive()
            if request.opcode != Opcode.LOGIN:
                raise ProtocolViolation("an iSCSI request before the login")
            self._link.expected = request.word(24)
            try:
                flags, keys = self._step(request)
                if is_done := flags & 3 == FULL_FEATURE:
                    await admit()
            except LoginRefused as refusal:
                self._respond(request, 0, refusal.keys, refusal.status)
                raise
            self._respond(request, flags, keys)
            if is_done:
                self._link.has_header_digest = self._digests.get("HeaderDigest") == "CRC32C"
                self._link.has_data_digest = self._digests.get("DataDigest") == "CRC32C"
                return

    def _respond(self, request: Pdu, flags: int, keys: Mapping[str, object], status: int = 0) -> None:
        ids = request.lun[:6] + (self._session if flags & 3 == FULL_FEATURE else 0).to_bytes(2)
        header = Header(Opcode.LOGIN_RESPONSE, request.tag, flags, lun=ids, tail=(status << 16, 0, 0))
        self._link.send(header, render_keys(keys.items()))

    def _step(self, request: Pdu) -> tuple[int, dict[str, object]]:
        """Handle one login request, and return the flags and the text keys of the response."""
        stage = request.flags >> 2 & 3
        self._text += request.segment
        if len(self._text) > TEXT_BYTES_MAX:
            raise LoginRefused(Status.INITIATOR_ERROR, f"more than {TEXT_BYTES_MAX} bytes of keys")
        if request.flags & CONTINUE:
            return stage << 2, {}
        offered, self._text = parse_keys(self._text), b""
        keys: dict[str, object] = {} if self.port else self._introduce(request, offered)
        try:
            if stage == SECURITY:
                keys |= self._authenticate(offered)
            elif self._needs_chap:
                raise LoginRefused(Status.AUTHENTICATION_FAILED, f"{self.port} must authenticate by CHAP")
            negotiable = (key for key in offered if key not in DECLARED and not key.startswith(("CHAP_", "AuthMethod")))
            keys |= {key: self._negotiate(key, offered[key]) for key in negotiable}
        except (KeyError, ValueError) as error:
            raise LoginRefused(Status.INITIATOR_ERROR, f"a key is missing or malformed: {str(error)[:80]}") from None
        may_go_on = request.flags & FINAL and not self._needs_chap
        return request.flags & (FINAL | 0xF) if may_go_on else stage << 2, keys

    def _introduce(self, request: Pdu, offered: Mapping[str, str]) -> dict[str, object]:
        self.declared = {key: offered.get(key, "") for key in DECLARED}
        if not 0 < len(self.declared["InitiatorName"]) <= NAME_BYTES_MAX:
            raise LoginRefused(Status.MISSING_PARAMETER, "InitiatorName is missing or too long")
        if any(request.lun[6:]):
            raise LoginRefused(Status.NO_SUCH_SESSION, "a session has only one connection")
        self.port = f"{self.declared['InitiatorName']},i,0x{request.lun[:6].hex()}"
        return {"TargetPortalGroupTag": PORTAL_GROUP} if self.declared["TargetName"] else {}

    def _negotiate(self, key: str, offer: str) -> object:
        match key:
            case "HeaderDigest" | "DataDigest":
                self._digests[key] = next((each for each in offer.split(",") if each in ("CRC32C", "None")), "Reject")
                return self._digests[key]
            case "MaxRecvDataSegmentLength":
                self._link.segment_bytes = _length(offer)
                return SEGMENT_BYTES_MAX
            case "MaxBurstLength":
                self._link.burst_bytes = _length(offer)
                return offer
            case "FirstBurstLength":
                return min(_length(offer), SEGMENT_BYTES_MAX)
            case "ImmediateData" | "DefaultTime2Wait":
                return offer
        return FIXED.get(key, "NotUnderstood")

    def _authenticate(self, offered: Mapping[str, str]) -> Mapping[str, object]:
        if "AuthMethod" in offered:
            methods = offered["AuthMethod"].split(",")
            if "CHAP" in methods and self._settings.chap:
                self._needs_chap = True
                return {"AuthMethod": "CHAP"}
            if "None" in methods and not self._needs_chap:
                return {"AuthMethod": "None"}
        elif known := [number for number in CHAP_HASHES if number in offered.get("CHAP_A", "").split(",")]:
            self._hash = CHAP_HASHES[known[0]]
            return {"CHAP_A": known[0], "CHAP_I": self._challenge[0], "CHAP_C": f"0x{self._challenge.hex()}"}
        elif "CHAP_R" in offered and self._hash:
            return self._verify(offered)
        elif not self._needs_chap:
            return {}
        raise LoginRefused(Status.AUTHENTICATION_FAILED, f"{self.port} offers no authentication that this node accepts")

    def _verify(self, offered: Mapping[str, str]) -> Mapping[str, object]:
        """Verify the initiator's CHAP response, and only then return the keys that answer its own challenge, if any."""
        account = next((each for each in self._settings.chap if each.user == offered["CHAP_N"]), None)
        expected = self._response(self._challenge[0], account.secret if account else "", self._challenge)
        if not hmac.compare_digest(expected, _binary(offered["CHAP_R"])) or account is None:
            raise LoginRefused(Status.AUTHENTICATION_FAILED, f"{self.port} has a wrong CHAP user or secret")
        self.client, self._needs_chap = f"chap:{account.user}", False
        if "CHAP_C" not in offered:
            return {}
        challenge = _binary(offered["CHAP_C"])
        if not account.target_secret or challenge == self._challenge:
            raise LoginRefused(
                Status.AUTHENTICATION_FAILED, f"{account.user} has no target_secret, or reflects a challenge"
            )
        response = self._response(int(offered["CHAP_I"], 0), account.target_secret, challenge)
        return {"CHAP_N": "amberio", "CHAP_R": f"0x{response.hex()}"}

    def _response(self, identifier: int, secret: str, challenge: bytes) -> bytes:
        """Compute the CHAP response to a challenge (RFC 1994, section 4.1)."""
        return hashlib.new(self._hash, bytes((identifier,)) + secret.encode() + challenge).digest()


def _length(text: str) -> int:
    if not 512 <= (length := int(text, 0)) < 2**24:
        raise ValueError(f"a length of {length}")
    return length


def _binary(text: str) -> bytes:
    digits = text[2:]
    return base64.b64decode(digits) if text[:2].lower() == "0b" else bytes.fromhex("0" * (len(digits) % 2) + digits)
