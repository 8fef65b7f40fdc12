"""The S3 conformance test as a workload and a checker, for an endpoint or for any plug-in under faults.

A plug-in's node serves S3 on its port `s3`, or else on its first one. Its options `access_key`, `secret_key`, `bucket`
and `region` are used if it has them.
"""

import asyncio
import math
import random
import sys
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, NamedTuple

from botocore.credentials import Credentials

from checker.systems.s3.calls import NOT_SENT, Request, S3Exchange
from checker.systems.s3.model import check_calls
from checker.systems.s3.promises import Findings
from checker.systems.s3.replay import replay
from checker.tla import tlc
from checker.verdict import Check, Status, Verdict, run_check
from checker.verdict.scope import Scope
from tracegen.core.calling import together
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.core.system import Node, System
from tracegen.core.workload import LoadPhase, RunContext, Suite, Workload
from tracegen.systems.s3 import probes, races
from tracegen.systems.s3.cleaning import clean, is_transient, written_keys
from tracegen.systems.s3.mix import mix
from tracegen.systems.s3.session import S3Session, S3Target, connection_to, is_unanswered
from tracegen.systems.s3.verdict import PROBE_VERSION, conformance_checks

ROUND_REQUESTS: Final = 5000
PUT_RACES: Final = 0.12
"""The fraction of a round's requests, and of the time limit, that is spent on races of conditional puts."""
COMPLETION_RACES: Final = 0.05
"""The fraction of a round's requests, and of the time limit, that is spent on races to complete uploads."""
VERSIONS_SHARE: Final = 0.1
"""The time for the probes of versioning, as a fraction of the time limit."""
CHECK_SHARE: Final = 0.4
"""The time for checking the history, and again for replaying it in TLC, as a fraction of the time limit."""
REQUESTS_PER_VERSIONS_PROBE: Final = 1000
UNANSWERED_MAX: Final = 0.2
"""The largest fraction of requests without a definite reply for which a run without faults still gets a verdict."""
REPLAY_S: Final = 90.0
FIRST_ATTEMPTS: Final = 3
TIMEOUT_UNDER_FAULTS_S: Final = 5.0
SETTING_S: Final = 5.0
"""The time that a change of the bucket's settings may take to become visible at all addresses."""
SETTING_POLL_S: Final = 0.2
READ_BACK_S: Final = 30.0
"""The time for which a key may stay unreadable after the last fault."""
_ADVICE: Final = {
    301: "check --region, and use the endpoint of the bucket's region",
    400: "check --region",
    403: "check --keys or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and name with --bucket one that they may write",
    404: "create the bucket, or leave --bucket out",
}


class Limit(NamedTuple):
    """The number of requests and the time after which a conformance test's load ends, whichever comes first.

    Each probe and race is completed at least once regardless. `seconds` may be infinite.
    """

    requests: int
    seconds: float


class S3Endpoint(System):
    """The plug-in for an S3 store that is already running at the given URLs, and gets no faults.

    The plug-in always reports the store as ready, and leaves it to the workload to find out.
    """

    workloads = faults = ()

    def __init__(self, urls: Sequence[str]) -> None:
        super().__init__("s3", Path(), {})
        self.running_at = {f"n{number}": connection_to(url).address for number, url in enumerate(urls, 1)}

    def is_ready(self, node: Node) -> bool:
        return True


@dataclass
class Conformance:
    """An S3 conformance test, whose workload and checker `suite` provides.

    A background thread checks each round of requests while the next round is sent. Whatever the checks cannot decide
    within their time is reported as unchecked.

    Attributes:
        system: An `S3Endpoint`, or a plug-in to test under faults.
        clients: The number of concurrent clients.
        tool: The TLC that replays the history against the spec, or None to skip the replay.
        application: A name in `PROFILES` whose needs decide the verdict, or None to require all observed guarantees.
    """

    system: System
    target: S3Target
    clients: int
    limit: Limit
    seed: int
    tool: tlc.Tool | None
    application: str | None = None

    def __post_init__(self) -> None:
        self._started = datetime.now(UTC)
        self._findings = Findings()
        self._replayed: dict[str, Status] = {}
        self._thread = ThreadPoolExecutor(1, "check")
        self._checking: list[Future[None]] = []
        self._submitted = 0
        self._search_left_s = self._check_s = CHECK_SHARE * self.limit.seconds
        self._replay_until_s = math.inf

    @property
    def suite(self) -> Suite:
        return Suite(self._workloads, [self._verdict])

    def submit(self, calls: Sequence[S3Exchange]) -> None:
        """Start to check, in the background, the calls that have been made since the previous submission.

        `calls` are all calls of the run so far. Later requests must not reuse their folders (key prefixes).
        """
        self._replay_until_s = time.monotonic() + self._check_s
        self._checking.append(self._thread.submit(self._check, calls[self._submitted :]))
        self._submitted = len(calls)

    def close(self) -> None:
        """Abandon the checks that are still running."""
        self._thread.shutdown(wait=False, cancel_futures=True)
        tlc.stop_all()

    def _workloads(self, context: RunContext) -> list[Workload]:
        kind = _Rounds if isinstance(self.system, S3Endpoint) else _UnderFaults
        self._workload: _S3Workload = kind(self, context)
        return [self._workload]

    def _check(self, calls: Sequence[S3Exchange]) -> None:
        until_s = time.monotonic() + self._search_left_s
        check_calls(calls, self._findings, until_s=until_s)
        self._search_left_s = until_s - time.monotonic()
        if self.tool is not None and calls:
            self._replayed |= replay(calls, self.tool, min(REPLAY_S, self._replay_until_s - time.monotonic()))

    async def _verdict(self, run_paths: RunPaths) -> Verdict:
        await asyncio.gather(*map(asyncio.wrap_future, self._checking))
        session, left = self._workload.session, self._workload.left
        has_read = self._findings.broken or self._findings.held["whole-bodies"]
        uncleaned = [
            f"the clean-up could not delete {len(left):,} items of {session.bucket}, such as {each}; do so by hand"
            for each in left[:1]
        ]
        return Verdict(
            checks=[
                *conformance_checks(self._findings, self._replayed, session.target, self.application),
                Check("clean-up", reasons=uncleaned, promise="Nothing was left behind."),
                run_check((), [] if has_read or not self._submitted else ["no read returned an object"]),
            ],
            about={
                "endpoint": ", ".join(session.target.urls),
                "server": ", ".join(sorted(session.servers)),
                "bucket": session.bucket,
                "region": session.target.region,
                "started": self._started.isoformat(timespec="seconds"),
                "probe_version": str(PROBE_VERSION),
                "clients": str(session.clients),
                "requests": str(self._submitted),
                "unanswered": str(sum(map(is_unanswered, session.calls[: self._submitted]))),
            },
            scope=Scope([self.tool.release] if self.tool else []),
        )


class _S3Workload(Workload):
    """The base of the conformance workloads, which prepares the bucket and cleans it up however the run ends.

    `left` lists what could not be deleted.
    """

    def __init__(self, test: Conformance, context: RunContext) -> None:
        self._test = test
        self._context = context
        self._rng = random.Random(test.seed)
        self._end_s = math.inf
        self.left: list[str] = []

    async def set_up(self) -> None:
        """Create the bucket if need be, and make sure that every address accepts a write."""
        session = self.session = S3Session(self._target(), self._test.clients, self._context.recorder)
        if session.target.bucket is None:
            created = await self._repeat(Request("CreateBucket"))
            if created.reply.code != "BucketAlreadyOwnedByYou":
                self._require(created)
        for client in range(len(session.target.urls)):
            for _ in range(FIRST_ATTEMPTS):
                put = await session.put(client, f"{session.folder('first')}key")
                if put.is_ok:
                    break
            self._require(put)
        self._end_s = time.monotonic() + self._test.limit.seconds

    async def tear_down(self) -> None:
        session = self.session
        session.recorder = None  # the clean-up is not part of the history
        try:
            if any(call.is_ok or (is_transient(call) and call.reply.code != NOT_SENT) for call in session.calls):
                self._context.notify("cleaning up")
                await self._clean()
        finally:
            session.close()
            if self.left and (error := sys.exception()):
                error.add_note(f"{session.bucket}/{session.prefix} could not be cleaned up; delete it by hand")

    def _target(self) -> S3Target:
        return self._test.target

    async def _round(self, until_requests: int) -> None:
        """Run every probe and race at least once, then random requests until the session has `until_requests` calls."""
        session = self.session
        size = until_requests - len(session.calls)
        for probe in (*probes.PROBES, races.race_slow_bodies):
            await probe(session)
        for race, share in ((races.race_puts, PUT_RACES), (races.race_completions, COMPLETION_RACES)):
            end, end_s = len(session.calls) + share * size, time.monotonic() + share * self._test.limit.seconds
            await race(session)
            while not self._has_reached(end, min(end_s, self._end_s)):
                await race(session)
        await mix(session, self._rng, lambda: self._has_reached(until_requests, self._end_s))

    def _has_reached(self, requests: float, end_s: float) -> bool:
        return len(self.session.calls) >= requests or time.monotonic() >= end_s

    async def _probe_versions(self) -> None:
        """Run the probes of versioning. It cannot be turned off again, so enable it only on the run's own bucket."""
        if self.session.target.bucket is not None or await self._enable_versioning():
            requests, seconds = self._test.limit
            end_s = time.monotonic() + VERSIONS_SHARE * seconds
            for _ in range(math.ceil(min(requests, len(self.session.calls)) / REQUESTS_PER_VERSIONS_PROBE)):
                await probes.versions(self.session)
                if time.monotonic() >= end_s:
                    break

    async def _enable_versioning(self) -> bool:
        """Enable the bucket's versioning, and return whether all addresses create versions within `SETTING_S`.

        Even at Amazon, a bucket's settings take time to spread.
        """
        session = self.session
        if not (await self._repeat(Request("PutBucketVersioning"))).is_ok:
            return False
        end_s = time.monotonic() + SETTING_S
        for client in range(1, len(session.target.urls)):
            while (await session.put(client, f"{session.folder('enabled')}key")).reply.version in ("", "null"):
                if time.monotonic() > end_s:
                    return False
                await asyncio.sleep(SETTING_POLL_S)
        return True

    async def _repeat(self, request: Request) -> S3Exchange:
        for _ in range(FIRST_ATTEMPTS):
            call = await self.session.send(0, request)
            if not is_transient(call):
                break
        return call

    def _require(self, call: S3Exchange) -> None:
        if call.reply.code == NOT_SENT:
            url = call.url.rpartition("/")[0]
            raise HarnessError(f"cannot connect to {url}: {self.session.connection_error}; check --endpoint")
        if not call.is_ok:
            advice = _ADVICE.get(call.reply.status, "check that it is an S3 endpoint, and up")
            raise HarnessError(f"{call.request.action} at {call.url} failed with {_error(call)}; {advice}")

    async def _clean(self) -> None:
        """Delete what the run has written. The clean-up continues after one interruption, but not after a second."""
        was_interrupted = isinstance(sys.exception(), asyncio.CancelledError)
        self.left = [self.session.prefix]
        try:
            self.left = await clean(self.session)
        except asyncio.CancelledError:
            if not was_interrupted:
                self.left = await clean(self.session)
            raise


class _Rounds(_S3Workload):
    """The conformance workload without faults, which sends rounds of probes, races and random requests."""

    _is_done = False

    async def run(self, phase: LoadPhase) -> None:
        requests = self._test.limit.requests
        rounds = math.ceil(requests / ROUND_REQUESTS)
        for number in range(1, rounds + 1):
            if number > 1:
                self._test.submit(self.session.calls)
            await self._round(requests * number // rounds)
            if time.monotonic() >= self._end_s:
                break
        self._is_done = True

    def has_enough_load(self) -> bool:
        return self._is_done

    async def final(self) -> list[str]:
        await self._probe_versions()
        calls = self.session.calls
        failed = list(filter(is_unanswered, calls))
        if len(failed) > UNANSWERED_MAX * len(calls):
            counts = f"{len(failed):,} of {len(calls):,} requests failed"
            raise HarnessError(f"{counts}, the last with {_error(failed[-1])}; try again with fewer --clients")
        self._test.submit(calls)
        return []


class _UnderFaults(_S3Workload):
    """The conformance workload for a plug-in under faults.

    It sends one round before the faults, and probes, races and random requests during them. At the end, it reads back
    every key.
    """

    async def set_up(self) -> None:
        await super().set_up()
        await self._round(0)

    async def run(self, phase: LoadPhase) -> None:
        async def probe_and_race() -> None:
            # The run's own bucket has no versioning yet, although a store may report version ids.
            versions = () if self.session.target.bucket is None else (probes.versions,)
            others = (*probes.PROBES, *versions, races.race_slow_bodies, races.race_completions)
            while phase.is_load_extended():
                await races.race_puts(self.session)
                await self._rng.choice(others)(self.session)

        await together((probe_and_race(), mix(self.session, self._rng, lambda: not phase.is_load_extended())))

    async def until_recovered(self) -> None:
        await self._context.await_write(self._test.system.ready_s)

    def has_enough_load(self) -> bool:
        return self._has_reached(self._test.limit.requests, self._end_s)

    async def final(self) -> list[str]:
        keys = iter(written_keys(self.session.calls))
        await together(self._read_back(client, keys) for client in range(self.session.clients))
        await self._probe_versions()
        self._test.submit(self.session.calls)
        return []

    def _target(self) -> S3Target:
        system, given = self._test.system, self._test.target
        options = system.options

        def urls() -> tuple[str, ...]:
            nodes = (system.cluster[name] for name in self._context.cluster.nodes)
            return tuple(f"http://{node.listen.get('s3', node.address)}" for node in nodes)

        own = Credentials(options["access_key"], options.get("secret_key", "")) if "access_key" in options else None
        return replace(
            given,
            urls=urls(),
            urls_in_service=urls,
            bucket=given.bucket or options.get("bucket"),
            region=options.get("region", given.region),
            credentials=given.credentials or own,
            timeout_s=TIMEOUT_UNDER_FAULTS_S,
        )

    async def _read_back(self, client: int, keys: Iterator[str]) -> None:
        """Read each key until there is a definite reply, or raise `HarnessError` after `READ_BACK_S` without one.

        An unreadable key is not known to be either lost or kept, so no verdict is possible.
        """
        clock = asyncio.get_running_loop().time
        for key in keys:
            end_s = clock() + READ_BACK_S
            while is_unanswered(await self.session.send(client, Request("GetObject", key, after_faults=True))):
                if clock() > end_s:
                    raise HarnessError(f"{key} cannot be read {READ_BACK_S:g} s after the faults; see the nodes' logs")


def _error(call: S3Exchange) -> str:
    return f"{call.reply.status or ''} {call.reply.code}".strip()
