"""All clients read and write a few keys as fast as they can: does each key behave as one linearizable register?"""

import math
import random
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from checker.consistency.register import Access, contradiction
from tracegen.certificate.calls import Call
from tracegen.certificate.clients import Clients

CLIENTS_A_KEY: Final = 4
WRITES: Final = 0.4
RANGES: Final = 0.15
HEADS: Final = 0.1
SIZES: Final = (*(0, 100, 3_000) * 6, 100_000)


def try_registers(clients: Clients, operations: int) -> None:
    """Perform about this many operations, and check the answers."""
    keys = [f"{clients.prefix}register/{number}" for number in range(max(2, clients.count // CLIENTS_A_KEY))]
    seed = clients.draw.random()

    def work(client: int) -> list[Call]:
        draw = random.Random(f"{seed}/{client}")
        return [_one(clients, client, number, draw, keys) for number in range(operations // clients.count)]

    by_key: defaultdict[str, list[Call]] = defaultdict(list)
    for call in (each for own in clients.together(work) for each in own):
        by_key[call.asked["Key"]].append(call)
    for calls in by_key.values():
        _judge(clients, calls)


def _one(clients: Clients, client: int, number: int, draw: random.Random, keys: Sequence[str]) -> Call:
    key, what = draw.choice(keys), draw.random()
    if what < WRITES:
        name = f"{client}/{number} ".encode()
        size_bytes = max(len(name), draw.choice(SIZES))
        body = (name * (size_bytes // len(name) + 1))[:size_bytes]
        return clients.ask(client, "put_object", Key=key, Body=body)
    if what < WRITES + HEADS:
        return clients.ask(client, "head_object", Key=key)
    if what < WRITES + HEADS + RANGES:
        first = draw.randrange(50)
        return clients.ask(client, "get_object", Key=key, Range=f"bytes={first}-{first + draw.randrange(200)}")
    return clients.ask(client, "get_object", Key=key)


def _judge(clients: Clients, calls: Sequence[Call]) -> None:
    findings = clients.findings
    writes = {call.digest: call for call in calls if call.name == "put_object" and not call.is_refused}
    by_etag = {call.etag: call for call in writes.values() if call.etag}
    reads = [call for call in calls if call.name != "put_object" and not call.is_unknown]
    whole = [call for call in reads if call.name == "get_object" and call.status == 200 and "Range" not in call.asked]
    for call in whole:
        is_written = findings.check("whole-bodies", call.digest in writes, "nobody wrote these bytes", call)
        if is_written and (write := writes[call.digest]).etag:
            findings.check("one-etag", call.etag == write.etag, "the same bytes have two ETags", write, call)
    for call in reads:
        if "Range" in call.asked and call.is_done and call.etag in by_etag:
            write = by_etag[call.etag]
            is_asked_for = call.body == _wanted(call, write.body)
            findings.check("whole-bodies", is_asked_for, "these are other bytes than asked for", write, call)
    accesses = list(_accesses(calls, writes, by_etag))
    wrong = contradiction(accesses)
    if wrong:
        unexplained = [access.about for access in wrong if isinstance(access.about, Call)]
        findings.broken(
            "reads-are-linearizable", "no order of these explains the answers that clients got", unexplained
        )
    else:
        findings.held("reads-are-linearizable", sum(not access.is_write for access in accesses))


def _accesses(calls: Iterable[Call], writes: Mapping[str, Call], by_etag: Mapping[str, Call]) -> Iterable[Access]:
    """The accesses that show which value a key had. Bytes that no client wrote are checked elsewhere."""
    for call in calls:
        if call.name == "put_object":
            if not call.is_refused:
                yield Access(True, call.digest, call.begun_s, call.ended_s if call.is_done else math.inf, call)
        elif call.status == 404:
            yield Access(False, None, call.begun_s, call.ended_s, call)
        elif call.is_done:
            # the digest of a range may be that of another write
            of = by_etag.get(call.etag) or (None if "Range" in call.asked else writes.get(call.digest))
            if of is not None:
                yield Access(False, of.digest, call.begun_s, call.ended_s, call)


def _wanted(call: Call, body: bytes) -> bytes:
    first, last = map(int, str(call.asked["Range"]).removeprefix("bytes=").split("-"))
    return body[first : last + 1]
