"""One run against a store: rounds of requests, each judged while the next is sent, and then the clean-up."""

import asyncio
import math
import random
import time
from collections.abc import AsyncIterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

from checker.history import Fault, History, write_history
from checker.history.s3.calls import NOT_SENT, Call, Request
from checker.history.s3.findings import Findings
from checker.history.s3.model import check_calls
from checker.history.s3.replay import replay
from checker.progress import Notify
from checker.scope import Scope
from checker.tla import tlc
from checker.verdict import Check, Status, Verdict
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.systems.s3 import probes, races
from tracegen.systems.s3.cleaning import clean, is_transient
from tracegen.systems.s3.mix import mix
from tracegen.systems.s3.session import Session, Target, is_unanswered
from tracegen.systems.s3.verdict import (
    PROBE_VERSION,
    conformance_checks,
)

ROUND_REQUESTS: Final = 5000
PUT_RACES: Final = 0.12
COMPLETION_RACES: Final = 0.05
"""Shares of a round's requests."""
REQUESTS_PER_VERSIONS_PROBE: Final = 1000
UNANSWERED_MAX: Final = 0.2
"""If a larger share of the requests is unanswered, and no fault was injected, there is no verdict."""
REPLAY_S: Final = 90.0
FIRST_ATTEMPTS: Final = 3
_ADVICE: Final = {
    301: "check --region, and use the endpoint of the bucket's region",
    400: "check --region",
    403: "check --keys or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and name with --bucket one that they may write",
    404: "create the bucket, or leave --bucket out",
}


@dataclass(frozen=True)
class Settings:
    """`operations` is the least number of requests. Without `tool`, TLC replays nothing."""

    clients: int
    operations: int
    seed: int
    tool: tlc.Tool | None
    application: str | None = None


async def certify(target: Target, settings: Settings, run_paths: RunPaths, notify: Notify) -> Verdict:
    """Test a store, and keep the history. Raises HarnessError if it cannot be written to, or has an outage."""
    run = Run(target, settings, run_paths, notify)
    async with run.recording():
        rounds = math.ceil(settings.operations / ROUND_REQUESTS)
        for number in range(1, rounds + 1):
            if number > 1:
                run.judge_so_far()
            await run.round(settings.operations * number // rounds)
        await run.versions()
        unanswered = [call for call in run.session.calls if is_unanswered(call)]
        if len(unanswered) > UNANSWERED_MAX * len(run.session.calls):
            counts = f"{len(unanswered):,} of {len(run.session.calls):,} requests failed"
            last = f"{unanswered[-1].reply.status or ''} {unanswered[-1].reply.code}".strip()
            raise HarnessError(
                f"{counts}, the last with {last}, so there is no verdict; try again with fewer --clients"
            )
    return run.certificate()


class Run:
    """The steps of a run. Requests are sent within `recording`, and `certificate` comes after it."""

    def __init__(self, target: Target, settings: Settings, run_paths: RunPaths, notify: Notify) -> None:
        self.session = Session(target, settings.clients)
        self.draw = random.Random(settings.seed)
        self.faults: list[Fault] = []
        self._settings = settings
        self._run_paths = run_paths
        self._notify = notify
        self._started = datetime.now(UTC)
        self._findings = Findings()
        self._replayed: dict[str, Status] = {}
        self._judge = ThreadPoolExecutor(1, "judge")
        self._judging: list[Future[None]] = []
        self._judged = 0
        self._left: list[str] = []

    @asynccontextmanager
    async def recording(self) -> AsyncIterator[None]:
        """Prepare the bucket. However the block ends, clean up and write the history."""
        try:
            try:
                await self._open()
                yield
                self.judge_so_far()
            finally:
                await self._close()
            self._notify("judging")
            await asyncio.gather(*map(asyncio.wrap_future, self._judging))
            if not self._findings.broken and not self._findings.held["whole-bodies"]:
                raise HarnessError(f"no read returned an object, so there is no verdict; see {self._run_paths.history}")
        except BaseException as error:
            if self._left:
                error.add_note(
                    f"{self.session.bucket}/{self.session.prefix} could not be cleaned up; delete it by hand"
                )
            raise
        finally:
            self._judge.shutdown(wait=False, cancel_futures=True)
            tlc.stop_all()

    def has_sent(self, requests: float) -> bool:
        """Whether the run has made this many calls. It also shows the progress."""
        sent = len(self.session.calls)
        if sent % 100 == 0:
            self._notify(f"{sent:,} requests")
        return sent >= requests

    async def round(self, until_requests: int) -> None:
        """Every probe and every race at least once, and the random mix for the rest."""
        session = self.session
        size = until_requests - len(session.calls)
        for probe in (*probes.PROBES, races.race_slow_bodies):
            await probe(session)
        for race, share in ((races.race_puts, PUT_RACES), (races.race_completions, COMPLETION_RACES)):
            end = len(session.calls) + max(1, share * size)
            while not self.has_sent(end):
                await race(session)
        await mix(session, self.draw, lambda: self.has_sent(until_requests))

    async def versions(self) -> None:
        """Test versions. Versioning cannot be turned off again, so it is enabled only on the run's own bucket."""
        if self.session.target.bucket is None:
            enabled = await self._repeat(Request("PutBucketVersioning"))
            if not enabled.is_ok:
                return
        for _ in range(math.ceil(self._settings.operations / REQUESTS_PER_VERSIONS_PROBE)):
            await probes.versions(self.session)

    def judge_so_far(self) -> None:
        """Begin to judge the new calls, in a thread. No folder of theirs may be used again."""
        calls, self._judged = self.session.calls[self._judged :], len(self.session.calls)
        self._judging.append(self._judge.submit(self._judge_calls, calls))

    def certificate(self) -> Verdict:
        """The verdict on all that was recorded."""
        session, target = self.session, self.session.target
        tool = self._settings.tool
        unanswered = sum(map(is_unanswered, session.calls[: self._judged]))
        left = [
            f"the clean-up could not delete {len(self._left):,} items, such as {each}; delete them by hand"
            for each in self._left[:1]
        ]
        return Verdict(
            run=str(self._run_paths.root),
            checks=[
                *conformance_checks(self._findings, self._replayed, target, self._settings.application),
                Check("clean-up", reasons=left, promise="Nothing was left behind."),
            ],
            about={
                "endpoint": ", ".join(target.urls),
                "server": ", ".join(sorted(session.servers)),
                "bucket": session.bucket,
                "region": target.region,
                "started": self._started.isoformat(timespec="seconds"),
                "seed": str(self._settings.seed),
                "probe_version": str(PROBE_VERSION),
                "clients": str(session.clients),
                "requests": str(self._judged),
                "unanswered": str(unanswered),
            },
            scope=Scope([tool.release] if tool else []),
            stages={"total": round(time.monotonic() - session.origin_s, 1)},
        )

    def _judge_calls(self, calls: Sequence[Call]) -> None:
        check_calls(calls, self._findings)
        if self._settings.tool is not None:
            self._replayed |= replay(calls, self._settings.tool, REPLAY_S)

    async def _open(self) -> None:
        """Create the bucket if need be, and make sure that every address accepts a write."""
        session = self.session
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

    async def _repeat(self, request: Request) -> Call:
        for _ in range(FIRST_ATTEMPTS):
            call = await self.session.send(0, request)
            if not is_transient(call):
                break
        return call

    def _require(self, call: Call) -> None:
        if call.reply.code == NOT_SENT:
            url = call.url.rpartition("/")[0]
            raise HarnessError(f"cannot connect to {url}: {self.session.connection_error}; check --endpoint")
        if not call.is_ok:
            reply = f"{call.reply.status or ''} {call.reply.code}".strip()
            advice = _ADVICE.get(call.reply.status, "check that it is an S3 endpoint, and up")
            raise HarnessError(f"{call.request.action} at {call.url} failed with {reply}; {advice}")

    async def _close(self) -> None:
        calls = list(self.session.calls)
        try:
            if any(call.is_ok or (is_transient(call) and call.reply.code != NOT_SENT) for call in calls):
                self._notify("cleaning up")
                await self._clean()
                self._run_paths.root.mkdir(parents=True, exist_ok=True)
                write_history(History([call.as_operation() for call in calls], self.faults), self._run_paths.history)
        finally:
            self.session.close()

    async def _clean(self) -> None:
        """Only the run's second interruption ends the clean-up."""
        task = asyncio.current_task()
        was_interrupted = task is not None and task.cancelling()
        self._left = [self.session.prefix]
        try:
            self._left = await clean(self.session)
        except asyncio.CancelledError:
            if not was_interrupted:
                self._left = await clean(self.session)
            raise
