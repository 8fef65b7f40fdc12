"""The client of the internal API, as docs/operate/nodes.md describes it."""

import hmac
from collections.abc import Awaitable, Callable, Mapping
from hashlib import sha256

from tracegen.core.cluster import Response

Send = Callable[[str, str, Mapping[str, str], bytes], Awaitable[Response]]


async def send_proved(send: Send, secret: str, method: str, target: str, body: bytes) -> Response:
    """Ask for a challenge, and send the request with a proof over it."""
    challenge = (await send(method, target, {}, b"")).headers.get(b"x-amberio-challenge", b"").decode()
    digest = sha256(body).hexdigest()
    proof = hmac.digest(secret.encode(), f"{method}\n{target}\n{challenge}\n{digest}".encode(), "sha256").hex()
    headers = {"x-amberio-challenge": challenge, "x-amberio-content-sha256": digest, "x-amberio-proof": proof}
    return await send(method, target, headers, body)
