"""Proofs of knowing the cluster's secret: an HMAC over the method, target, a challenge and the digest of the body.

They authenticate, and do not encrypt: use TLS on a shared network. The challenge comes from the node that receives the
request, and is valid for one request (impl/api/internal/authentication.py).
"""

import hashlib
import hmac
from collections.abc import Mapping
from typing import Final

from impl.base.errors import Unauthorised

EMPTY_SHA256: Final = hashlib.sha256(b"").hexdigest()
CHALLENGE: Final = b"x-amberio-challenge"
DIGEST: Final = b"x-amberio-content-sha256"
PROOF: Final = b"x-amberio-proof"


class Secret:
    """The cluster secret, with methods that sign and verify requests between nodes. Its repr hides the value.

    While the secret is being changed, a peer may use one of `others` instead. The response is then signed with that
    same secret.
    """

    def __init__(self, cluster_secret: str, *others: str) -> None:
        self.accepted: Final[tuple[Secret, ...]] = (self, *map(Secret, others))
        self._key = cluster_secret.encode()
        self.link_key: Final = hmac.digest(self._key, b"links between nodes", "sha256")
        """The key for link handshakes (handshake.py). It is separate, so that no proof can be reused elsewhere."""

    def headers(self, method: str, target: str, challenge: str, body_sha256: str = EMPTY_SHA256) -> dict[str, str]:
        """Return the headers that authenticate an internal API request, given a challenge from the receiving node."""
        return {
            CHALLENGE.decode(): challenge,
            DIGEST.decode(): body_sha256,
            PROOF.decode(): self.proof(method, target, challenge, body_sha256),
        }

    def proof(self, *texts: str) -> str:
        """Return the hexadecimal HMAC-SHA256 of the texts, joined by newlines, under this secret."""
        return hmac.new(self._key, "\n".join(texts).encode(), hashlib.sha256).hexdigest()

    def check(self, method: str, target: str, headers: Mapping[bytes, bytes]) -> str:
        """Verify the proof in a request's headers, and return the SHA-256 that the request's body must have.

        Header names must be in lower case. The caller must check the challenge and the body itself.

        Raises:
            Unauthorised: The proof is missing or wrong.
        """
        self.proved_by(method, target, headers)
        return headers[DIGEST].decode("latin-1")

    def proved_by(self, method: str, target: str, headers: Mapping[bytes, bytes]) -> "Secret":
        """Return the accepted secret with which a request was signed. Raises Unauthorised if there is none."""
        challenge, digest, proof = (headers.get(name, b"").decode("latin-1") for name in (CHALLENGE, DIGEST, PROOF))
        if not (challenge and digest and proof):
            names = ", ".join(name.decode() for name in (CHALLENGE, DIGEST, PROOF))
            raise Unauthorised(
                f"the internal API is for nodes: send {names}, made with the cluster's secret and the challenge that "
                "comes with this answer"
            )
        for secret in self.accepted:
            if hmac.compare_digest(secret.proof(method, target, challenge, digest).encode(), proof.encode()):
                return secret
        raise Unauthorised("the proof does not match the request; both sides need the same cluster_secret")
