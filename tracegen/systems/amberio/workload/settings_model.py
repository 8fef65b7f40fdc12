"""Concurrent changes of one bucket's settings, compared with a model: each that was acknowledged is there afterwards.

For a time when all faults are healed and nobody else uses the bucket.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from tracegen.core.cluster import Response

ROUNDS: Final = 3
ACKNOWLEDGED: Final = (200, 204)
DOCUMENTS: Final[Mapping[str, str]] = {
    "tagging": "<Tagging><TagSet><Tag><Key>by</Key><Value>{}</Value></Tag></TagSet></Tagging>",
    "cors": "<CORSConfiguration><CORSRule><AllowedOrigin>http://{}</AllowedOrigin><AllowedMethod>GET</AllowedMethod>"
    "</CORSRule></CORSConfiguration>",
    "versioning": "<VersioningConfiguration><Status>{}</Status></VersioningConfiguration>",
}
"""A document of each kind; it differs by one word."""

Ask = Callable[[str, str, bytes | None], Awaitable[Response]]
"""Sends method, target and body to one node."""


async def lost_setting(bucket: str, ask_one: Ask, ask_other: Ask, rng: random.Random) -> str:
    """Change two settings at once, at two nodes, a few times. Returns the first that is not as it should be, or ""."""
    there: dict[str, str] = {}
    for number in range(ROUNDS):
        changes = [(kind, _word(kind, number, rng)) for kind in rng.sample(sorted(DOCUMENTS), 2)]
        responses = await asyncio.gather(
            *(
                ask("PUT", f"{bucket}?{kind}", DOCUMENTS[kind].format(word).encode())
                for ask, (kind, word) in zip((ask_one, ask_other), changes, strict=True)
            )
        )
        for (kind, word), response in zip(changes, responses, strict=True):
            if response.status not in ACKNOWLEDGED:
                return f"the {kind} of {bucket} cannot be changed: {response.status} {response.body[:200]!r}"
            there[kind] = word
        for kind, word in there.items():
            found = await ask_one("GET", f"{bucket}?{kind}", None)
            if word.encode() not in found.body:
                return f"the {kind} of {bucket} was set to {word}, beside another change, and is {found.body[:300]!r}"
    return ""


def _word(kind: str, number: int, rng: random.Random) -> str:
    return rng.choice(("Enabled", "Suspended")) if kind == "versioning" else f"round-{number}"
