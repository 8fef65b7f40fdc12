"""Guards the internal HTTP API: every request must prove knowledge of the cluster secret.

A 403 response carries a challenge. The client repeats its request with a proof over the method, target, challenge and
body digest (impl/cluster/secret.py). A challenge is valid only in the process that issued it, for one request and for
one minute. So a recorded request cannot be replayed, here or on another node, and clocks need not be synchronised.
"""

import hashlib
import hmac
from collections import deque
from functools import cached_property
from typing import Final

import msgspec

from impl.api.http.exchange import Handler, Request, Response, error_response, read_body
from impl.base.environment import Clock, Random
from impl.base.errors import DigestMismatch, Overloaded, Unauthorised
from impl.base.model import PART_BYTES
from impl.base.request_audit import announce_change
from impl.base.requester import is_account
from impl.cluster.secret import CHALLENGE, PROOF, Secret

ACCOUNT: Final = "/nodes"
"""The pseudo-account for requests from other nodes, which gives them their own share of resource budgets."""
GOOD_S: Final = 60.0
SPENT_MAX: Final = 100_000


class NodesOnly:
    """A guard that admits only callers that prove knowledge of the cluster secret: other nodes and operators."""

    def __init__(self, secret: Secret, clock: Clock, random: Random) -> None:
        self._secret = secret
        self._clock = clock
        self._random = random
        self._spent: set[str] = set()
        self._spent_at: deque[tuple[float, str]] = deque()

    @cached_property
    def _key(self) -> bytes:
        return (self._random.token() + self._random.token()).encode()

    def guarded(self, handle: Handler) -> Handler:
        """Return a handler that calls `handle` only if the request proves knowledge of the cluster secret.

        Any other request gets status 403 with a new challenge. The handler reads the whole body into `request.body`
        first, and raises DigestMismatch if it is not the body that was signed.
        """

        async def checked(request: Request) -> Response:
            try:
                digest = self._secret.check(request.method, _target(request), request.headers)
                self._spend(request.headers[CHALLENGE].decode("latin-1"))
            except Unauthorised as error:
                return error_response(error, request.request_id, ((CHALLENGE.decode(), self._challenge()),))
            is_account(ACCOUNT)
            body = await read_body(request, PART_BYTES)
            if hashlib.sha256(body).hexdigest() != digest:
                raise DigestMismatch("the body is not the one that was signed; nothing was done")
            request.body = body
            await announce_change()
            return await handle(request)

        return checked

    def proved(self, request: Request, response: Response) -> Response:
        """Return the response with a header that proves that this node sent it, unaltered, for this request.

        The request must have passed `guarded`, and the response's body must be bytes.
        """
        assert isinstance(response.body, bytes)
        received = (request.headers[name].decode("latin-1") for name in (CHALLENGE, PROOF))
        secret = self._secret.proved_by(request.method, _target(request), request.headers)
        proof = secret.proof("200", *received, hashlib.sha256(response.body).hexdigest())
        return msgspec.structs.replace(response, headers=(*response.headers, (PROOF.decode(), proof)))

    def _challenge(self) -> str:
        """Return a new challenge. Nothing is stored until it is used, so anyone may request any number of them."""
        text = f"{int(self._clock.monotonic_s() * 1000)}.{self._random.token()}"
        return f"{text}.{self._mac(text)}"

    def _spend(self, challenge: str) -> None:
        """Validate a challenge, and mark it as used.

        Raises:
            Unauthorised: This process did not issue the challenge, or it has expired or was used before.
            Overloaded: SPENT_MAX challenges were used within GOOD_S seconds.
        """
        text, _, mac = challenge.rpartition(".")
        now_s = self._clock.monotonic_s()
        if not hmac.compare_digest(mac.encode(), self._mac(text).encode()):
            raise Unauthorised("the challenge was not issued by this node since it started; use the enclosed one")
        if now_s - int(text.partition(".")[0]) / 1000 > GOOD_S or challenge in self._spent:
            raise Unauthorised("the challenge was used before or is too old; use the enclosed one")
        while self._spent_at and now_s - self._spent_at[0][0] > GOOD_S:
            self._spent.discard(self._spent_at.popleft()[1])
        if len(self._spent) >= SPENT_MAX:
            raise Overloaded(f"{SPENT_MAX} requests to the internal API within {GOOD_S:.0f} s; try again later")
        self._spent.add(challenge)
        self._spent_at.append((now_s, challenge))

    def _mac(self, text: str) -> str:
        return hmac.digest(self._key, text.encode(), "sha256").hex()


def _target(request: Request) -> str:
    return f"{request.path}?{request.query}" if request.query else request.path
