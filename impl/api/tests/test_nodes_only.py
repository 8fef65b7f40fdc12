"""The internal API accepts each proof once, only at the node that issued the challenge, and only for a short time."""

import asyncio
from itertools import count

import pytest

from impl.api.http.exchange import Request, Response
from impl.api.internal.authentication import GOOD_S, NodesOnly
from impl.base.environment import RealClock, RealRandom
from impl.cluster.secret import CHALLENGE, Secret

SECRET = Secret("0123456789abcdef")
TARGET = "/internal/v1/drain"


class Clock(RealClock):
    def __init__(self) -> None:
        self.now_s = 5.0

    def monotonic_s(self) -> float:
        return self.now_s


class Random(RealRandom):
    """A random source whose tokens are unique across all instances."""

    numbers = count()

    def token(self) -> str:
        return f"{next(self.numbers):032x}"


class Rig:
    """A node whose internal API records its requests."""

    def __init__(self) -> None:
        self.clock = Clock()
        self.served = 0
        self._handle = NodesOnly(SECRET, self.clock, Random()).guarded(self._serve)

    async def _serve(self, request: Request) -> Response:
        self.served += 1
        return Response(200)

    def request(self, headers: dict[str, str]) -> Response:
        request = Request("POST", TARGET, "", {name.encode(): value.encode() for name, value in headers.items()}, "r1")
        request.body = b""
        return asyncio.run(self._handle(request))  # type: ignore[arg-type]

    def challenge(self) -> str:
        return dict(self.request({}).headers)[CHALLENGE.decode()]


def test_each_challenge_is_good_for_one_request() -> None:
    node = Rig()
    signed = SECRET.headers("POST", TARGET, node.challenge())
    assert [node.request(signed).status for _ in range(3)] == [200, 403, 403] and node.served == 1


def test_a_proof_is_valid_only_for_the_process_that_issued_its_challenge() -> None:
    signed = SECRET.headers("POST", TARGET, Rig().challenge())
    assert Rig().request(signed).status == 403


@pytest.mark.parametrize(("late_s", "status"), [(GOOD_S - 1, 200), (GOOD_S + 1, 403)])
def test_a_challenge_is_good_for_a_minute(late_s: float, status: int) -> None:
    node = Rig()
    signed = SECRET.headers("POST", TARGET, node.challenge())
    node.clock.now_s += late_s
    assert node.request(signed).status == status


def test_used_challenges_are_remembered_only_until_they_expire() -> None:
    node = Rig()
    for _ in range(5):
        assert node.request(SECRET.headers("POST", TARGET, node.challenge())).status == 200
        node.clock.now_s += GOOD_S / 2
    nodes_only = node._handle.__closure__
    assert nodes_only is not None
    spent = next(cell.cell_contents for cell in nodes_only if isinstance(cell.cell_contents, NodesOnly))._spent
    assert len(spent) <= 3


@pytest.mark.parametrize("challenge", ["", "x", "5.0.0", "é", "5000." + "0" * 32 + "." + "0" * 64])
def test_a_forged_challenge_is_refused_and_the_response_has_a_valid_challenge(challenge: str) -> None:
    node = Rig()
    refused = node.request(SECRET.headers("POST", TARGET, challenge))
    assert refused.status == 403
    assert node.request(SECRET.headers("POST", TARGET, dict(refused.headers)[CHALLENGE.decode()])).status == 200
