"""A handshake links only the two nodes that it names, in one cluster, with fresh proofs of the secret."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.cluster import handshake
from impl.cluster.handshake import (
    HELLO,
    PROOF,
    TARGET,
    TEXT_MAX,
    Dialling,
    Greeting,
    Hello,
    LinkRefused,
    NodeIdentity,
    greet,
)
from impl.cluster.secret import Secret

SECRET = Secret("0123456789abcdef")
NAMES = ("n1", "n2", "n3")
NONCES = ("1" * 32, "2" * 32)


def hello(
    sender: str = "n1", receiver: str = "n2", cluster: str = "c0ffee", nonce: str = NONCES[0], disk_generation: int = 1
) -> Hello:
    return Hello(cluster, sender, receiver, "control", 7, disk_generation, nonce)


def received(request: bytes) -> dict[bytes, bytes]:
    """Return the headers of a raw request as the HTTP layer passes them."""
    lines = request.split(b"\r\n")[1:-2]
    return {name.lower(): value for name, _, value in (line.partition(b": ") for line in lines)}


def respond(request: bytes, name: str = "n2", secret: Secret = SECRET, nonce: str = NONCES[1]) -> Greeting:
    members = [other for other in NAMES if other != name]
    return greet(secret, NodeIdentity(name, 9, "c0ffee"), 1, nonce, members, received(request))


def test_both_ends_learn_who_the_other_is_and_share_keys_that_differ_by_direction() -> None:
    dialling = Dialling(SECRET, hello())
    greeting = respond(dialling.request("host"))
    reply, seals = dialling.check_response(greeting.response.removesuffix(b"\r\n\r\n"))
    assert (greeting.hello, reply) == (hello(), Hello("c0ffee", "n2", "n1", "control", 9, 1, NONCES[1]))
    there, back = seals.sending.tag(b"x"), seals.receiving.tag(b"x")
    assert greeting.seals.receiving.fits(there, b"x") and greeting.seals.sending.fits(back, b"x") and there != back


@pytest.mark.parametrize("own", ["the old secret", "the new secret"])
def test_a_handshake_succeeds_with_the_old_or_the_new_secret(own: str) -> None:
    dialling = Dialling(Secret(own), hello())
    greeting = respond(dialling.request("host"), secret=Secret("the old secret", "the new secret"))
    _, seals = dialling.check_response(greeting.response.removesuffix(b"\r\n\r\n"))
    assert greeting.seals.receiving.fits(seals.sending.tag(b"x"), b"x")


def test_the_keys_of_two_sessions_differ_if_either_nonce_does() -> None:
    def tag(dialler: str, responder_disk: str) -> bytes:
        return respond(Dialling(SECRET, hello(nonce=dialler)).request("h"), nonce=responder_disk).seals.receiving.tag(
            b""
        )

    assert len({tag(first, second) for first in NONCES for second in NONCES}) == 4


@pytest.mark.parametrize(
    ("request_of", "secret", "reason", "text"),
    [
        (hello(), Secret("another-secret"), "secret", "cluster_secret differs from that of n2"),
        (hello(cluster="decaf0"), SECRET, "cluster", "the caller in 'decaf0'"),
        (hello("n9"), SECRET, "name", "'n9' is not one of the other nodes that n2 knows: n1, n3"),
        (hello("n2"), SECRET, "name", "'n2' is not one of the other nodes"),
        (hello(receiver="n3"), SECRET, "address", "this is n2, and the caller dialled 'n3'"),
        (hello(nonce=""), SECRET, "version", "same release"),
        (hello(disk_generation=2**43), SECRET, "version", "same release"),
    ],
    ids=["secret", "cluster", "name", "reflected", "address", "nonce", "disk_generation"],
)
def test_each_refusal_gives_both_operators_the_reason_and_the_remedy(
    request_of: Hello, secret: Secret, reason: str, text: str
) -> None:
    dialling = Dialling(secret, request_of)
    with pytest.raises(LinkRefused) as refused:
        respond(dialling.request("host"))
    assert refused.value.reason == reason and text in str(refused.value)
    with pytest.raises(LinkRefused) as raised:
        dialling.check_response(handshake.refusal(refused.value).removesuffix(b"\r\n\r\n"))
    assert raised.value.reason == reason and text in str(raised.value)


@pytest.mark.parametrize(
    "head", [b"", b"HTTP/1.1 403 Forbidden", b"HTTP/1.1 403 x\r\nx-amberio-refusal: \x1b[2J: \x00\xff", b"\xff\r\n:"]
)
def test_an_unrecognised_response_is_reported_as_a_version_mismatch_in_printable_text(head: bytes) -> None:
    with pytest.raises(LinkRefused) as refused:
        Dialling(SECRET, hello()).check_response(head)
    assert refused.value.reason == "version" and str(refused.value).isprintable()


@given(st.data())
def test_any_byte_changed_in_either_greeting_ends_the_handshake(data: st.DataObject) -> None:
    dialling = Dialling(SECRET, hello())
    request = dialling.request("host")
    is_response = data.draw(st.booleans())
    head = respond(request).response if is_response else request
    sent, proof = head.index(HELLO) + len(HELLO) + 2, head.index(PROOF) + len(PROOF) + 2
    at = data.draw(st.sampled_from((*range(sent, head.index(b"\r\n", sent)), *range(proof, len(head) - 4))))
    changed = bytearray(head)
    changed[at] = data.draw(st.integers(33, 126).filter(lambda byte: byte != head[at]))
    with pytest.raises(LinkRefused):
        if is_response:
            dialling.check_response(bytes(changed).removesuffix(b"\r\n\r\n"))
        else:
            respond(bytes(changed))


@pytest.mark.parametrize("protocol", [b"amberio-rpc/1", b"amberio-rpc/8", b"amberio-rpc/9"])
def test_a_node_of_an_earlier_release_is_told_that_the_upgrade_needs_a_stop(protocol: bytes) -> None:
    with pytest.raises(LinkRefused) as refused:
        greet(SECRET, NodeIdentity("n2", 9, "c0ffee"), 1, NONCES[1], ("n1",), {b"upgrade": protocol})
    assert refused.value.reason == "version" and "needs a stop: stop all nodes" in str(refused.value)
    assert len(f"version: {refused.value}") <= TEXT_MAX, "the caller shows only this much"


def test_a_response_from_another_handshake_is_refused() -> None:
    """Try a replayed response, a response from a third node, and the node's own greeting reflected back."""
    earlier = Dialling(SECRET, hello(nonce="3" * 32))
    to_third = Dialling(SECRET, hello(receiver="n3"))
    recorded = respond(earlier.request("h")).response
    of_third = respond(to_third.request("h"), "n3").response
    own = b"HTTP/1.1 101 Switching Protocols\r\n" + Dialling(SECRET, hello()).request("h").split(b"\r\n", 1)[1]
    for head in (recorded, of_third, own):
        with pytest.raises(LinkRefused, match="does not know the cluster's secret"):
            Dialling(SECRET, hello()).check_response(head.removesuffix(b"\r\n\r\n"))


def test_a_handshake_proof_is_not_valid_for_the_http_api() -> None:
    """Handshakes and HTTP requests are signed with separate keys, so their proofs are not interchangeable."""
    greeting = msgspec.json.encode(hello()).decode()
    proof = received(Dialling(SECRET, hello()).request("h"))[PROOF].decode()
    assert proof not in (SECRET.proof(greeting), SECRET.proof("GET", TARGET, greeting))
