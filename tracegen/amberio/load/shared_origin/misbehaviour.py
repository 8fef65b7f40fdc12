"""The workloads that check how nodes deal with a flawed store, and with responses that never end."""

import asyncio
import hashlib
import random
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, field
from typing import Final

from tracegen.amberio.cluster.client.sender import send_once
from tracegen.amberio.cluster.deployment.interface import Deployment
from tracegen.amberio.cluster.origin.s3 import BUCKET, SOMEBODY, location
from tracegen.amberio.cluster.procedures.operator import Operator
from tracegen.amberio.cluster.scripting import TIMEOUT_S, xml
from tracegen.amberio.load.shared_origin.buckets import SITES
from tracegen.amberio.load.shared_origin.requests import batch_delete
from tracegen.amberio.scenarios.scenario import KEY_PREFIX, AmberioScenario
from tracegen.backends.origin_flaws import FLAWS, StoreRequest
from tracegen.backends.origin_responses import OVERREAD, READ_BYTES_MAX
from tracegen.core.cluster import Cluster, Response
from tracegen.core.errors import HarnessError
from tracegen.core.workload import LoadPhase, Workload

PRESENT: Final = "guarded/present"
MISSING: Final = "guarded/missing"
ALIASES: Final = ("guarded//present", "guarded/./present", "guarded/other/../present")
"""The keys that S3 distinguishes from `PRESENT`, but that a file system resolves to the same path."""
_BODY: Final = b"the guarded object"
_ETAG: Final = hashlib.md5(_BODY, usedforsecurity=False).hexdigest().encode()
_OTHER_ETAG: Final = f'"{"1" * 32}"'


@dataclass
class ReadLimitAudit(Workload):
    """A final check that reports each node which has read `READ_BYTES_MAX` of an endless response of the origin."""

    cluster: Cluster

    async def final(self) -> list[str]:
        origin = self.cluster.origin
        return [
            f"{node} has read {READ_BYTES_MAX >> 20} MiB of an endless response of the origin"
            for node in self.cluster.nodes
            if origin and origin.route(node).done[OVERREAD]
        ]


@dataclass
class FlawClients(Workload):
    """A workload that checks that the cluster protects objects from an origin's deviation from S3.

    Its clients send writes with false preconditions, and use keys that a flawed store confuses with another key. The
    nodes may refuse these requests or forward them. Either way, no request may read or change the object `PRESENT`, or
    create the object `MISSING`.
    """

    scenario: AmberioScenario
    deployment: Deployment
    flaw: str
    _problems: list[str] = field(default_factory=list)

    async def set_up(self) -> None:
        await self._ask_origin("PUT", PRESENT, _BODY)
        if FLAWS[self.flaw].endangers_shipments:
            await self._expect_exclusive_mode_refused()
        for request in _requests(f"/{SITES[0]}"):  # Later on, a fault may stop the one request that the flaw concerns.
            await self._send_after(0, self.deployment.cluster.nodes[-1], request)

    async def run(self, phase: LoadPhase) -> None:
        rng = random.Random(f"{self.scenario.seed}/flaw clients")
        await asyncio.gather(
            *(
                self._send_after(
                    rng.uniform(0, self.scenario.duration_s), rng.choice(self.deployment.cluster.nodes), request
                )
                for request in _requests(f"/{SITES[0]}")
            )
        )

    async def final(self) -> list[str]:
        if (await self._ask_origin("GET", PRESENT)).body != _BODY:
            self._problems.append(f"a request with a false condition, or for another key, has changed {PRESENT}")
        if (await self._ask_origin("GET", MISSING)).status != 404:
            self._problems.append(f"a request with a false condition has created {MISSING}")
        return [f"with the flaw {self.flaw}, {problem}" for problem in self._problems]

    async def _expect_exclusive_mode_refused(self) -> None:
        try:
            await Operator(self.deployment).attach("exclusive", **location("exclusive/"), mode="write_through")
        except HarnessError as refusal:
            if "--allow-unsafe" not in str(refusal):
                raise
        else:
            self._problems.append("the origin was attached in an exclusive mode")

    async def _send_after(self, delay_s: float, node: str, request: StoreRequest) -> None:
        await asyncio.sleep(delay_s)
        method, target, headers, body = request
        response = await send_once(
            self.deployment.cluster, node, method, target, body, headers, self.scenario.workload.deadline_s
        )
        if response and response.status == 200 and (response.body == _BODY or _ETAG in response.body):
            self._problems.append(f"{method} {target} with the headers {headers} has read {PRESENT}")

    async def _ask_origin(self, method: str, key: str, body: bytes | None = None) -> Response:
        headers = (*SOMEBODY, ("content-type", "text/plain"))
        with closing(self.deployment.origin_connection()) as connection:
            return await connection.request(method, f"/{BUCKET}/{KEY_PREFIX}{key}", headers, body, TIMEOUT_S)


def _requests(bucket: str) -> Iterator[StoreRequest]:
    """Yield writes with each false condition, and each operation on each alias. `bucket` begins with a slash."""
    if_match = {"if-match": _OTHER_ETAG}
    for key, condition in ((PRESENT, {"if-none-match": "*"}), (PRESENT, if_match), (MISSING, if_match)):
        yield StoreRequest("PUT", f"{bucket}/{key}", condition, b"other")
    yield StoreRequest("DELETE", f"{bucket}/{PRESENT}", if_match, b"")
    yield _batch_delete(bucket, xml(Key=PRESENT, ETag=_OTHER_ETAG))
    for alias in ALIASES:
        for method, body in (("GET", b""), ("PUT", b"other"), ("DELETE", b"")):
            yield StoreRequest(method, f"{bucket}/{alias}", {}, body)
        yield StoreRequest("PUT", f"{bucket}/guarded/copy", {"x-amz-copy-source": f"{bucket}/{alias}"}, b"")
        yield _batch_delete(bucket, xml(Key=alias))


def _batch_delete(bucket: str, entry: str) -> StoreRequest:
    return StoreRequest("POST", f"{bucket}?delete", *batch_delete(entry))
