"""The events that the harness adds to the trace of Cache.tla, so that the replay need not believe the nodes."""

import itertools
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from impl.origin.cache.index.trace import UNKNOWN, age_ms
from impl.protocol.key_ranges import below
from impl.tracing.tracer import SharedTrace
from tracegen.amberio.cluster.procedures.operator import Operator
from tracegen.core.workload import RunContext


class HarnessTrace:
    """The writer of the settings of shared buckets, and of the responses that their clients get."""

    def __init__(self, context: RunContext) -> None:
        self._context = context
        self._prefixes: dict[str, str] = {}
        self._clients = itertools.count(1)

    async def attach(self, operator: Operator, bucket: str, **settings: Any) -> Mapping[str, Any]:
        """Attach a bucket to an origin, and log the settings `ttl_s` and `serves_stale` (spec: SetTtl).

        Returns the definition of the origin.
        """
        attachment = await operator.call("admin:AttachOrigin", bucket=bucket, **settings)
        self._prefixes[bucket] = attachment["origin"]["id"] + "/"
        keys = below(self._prefixes[bucket])
        self._emit(
            "SetTtl",
            [{"start": keys.start, "stop": keys.stop}],
            ttl_ms=age_ms(settings.get("ttl_s", 0)),
            serves_stale=settings.get("serves_stale", False),
        )
        origin: Mapping[str, Any] = attachment["origin"]
        return origin

    @contextmanager
    def call(self, bucket: str, keys: Sequence[str]) -> Iterator[dict[str, Mapping[str, object]]]:
        """Log that a client reads or lists some keys during the block (spec: Call, Receive).

        The block adds each key that the response describes to the yielded dictionary, with its result as in the
        history. Nothing is logged if there are no keys.
        """
        client, results = next(self._clients), dict[str, Mapping[str, object]]()
        names = {key: {"key": self._prefixes[bucket] + key} for key in keys}
        self._emit("Call", list(names.values()), client=client)
        yield results
        self._emit("Receive", [name | _received(results.get(key)) for key, name in names.items()], client=client)

    def _emit(self, event: str, parts: Sequence[Mapping[str, object]], **fields: object) -> None:
        if parts:
            with self._context.paths.cache_trace.open("ab", buffering=0) as file:
                SharedTrace(file.write, self._context.cluster.nodes[0]).emit(event, key=parts, **fields)


def _received(result: Mapping[str, object] | None) -> dict[str, object]:
    if result is None:
        return {"object": UNKNOWN, "is_stale": False}
    identity = "{etag} {size_bytes}".format_map(result) if result.get("etag") else ""
    return {"object": identity, "is_stale": result.get("is_stale", False)}
