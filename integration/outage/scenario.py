"""The outage scenario: three nodes keep the jobs of `jobs.py` running without an uplink, across restarts.

The harness's runner provides the nodes, the origin and the checker. `OutageWorkload.run` has the order of events.
"""

import asyncio
import itertools
import json
import os
import random
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from functools import partial
from typing import Final, TypeVar

from checker.history import TracedRun
from checker.history.amberio import claims
from checker.operations import Operation
from checker.resources import spec_file
from checker.trace import manifest as manifests
from checker.trace.behaviours import read_traces
from checker.verdict import Verdict
from integration.outage.jobs import Job, Target, aws_sync
from integration.support.clients import tree
from tracegen.amberio import CACHE_MANIFEST_NAME
from tracegen.amberio.cluster.client.sender import ROOT_KEY, send_once
from tracegen.amberio.cluster.deployment.real import TIMEOUT_S, RealDeployment
from tracegen.amberio.cluster.origin.s3 import BUCKET, SOMEBODY, location
from tracegen.amberio.cluster.procedures.operator import Operator
from tracegen.amberio.cluster.scripting import BrokenPromise, expect, texts, until
from tracegen.amberio.load.shared_origin.trace import HarnessTrace
from tracegen.amberio.scenarios.scenario import AmberioScenario, SharedOriginShape
from tracegen.amberio.system import Amberio
from tracegen.core.cluster import ExistingObject, Outage, Response
from tracegen.core.errors import HarnessError
from tracegen.core.nemesis import Capability
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import Scenario
from tracegen.core.workload import LoadPhase, RunContext, Suite, Workload
from tracegen.runner.checking import verify
from tracegen.runner.run import run

FRESH, EXPIRED, WRITE_BACK = "fresh", "expired", "write-back"
SHORT_TTL_S: Final = 1.0
BUCKETS: Final[Mapping[str, Mapping[str, object]]] = {
    FRESH: {"ttl_s": 3600},
    EXPIRED: {"ttl_s": SHORT_TTL_S, "serves_stale": True},
    WRITE_BACK: {"mode": "write_back"},
}
"""The settings of each bucket's origin, which is a folder with the bucket's name in the run's S3 store."""
CACHE_BYTES: Final = 256 * 2**20
UPLOAD_SIZES_BYTES: Final = (10, 30_000, 300_000)
UPLOADS: Final = f"{WRITE_BACK}/results/"
FOREIGN_KEY: Final = "written-by-another-site"

_T = TypeVar("_T")


async def run_outage(jobs: Sequence[Job], outage: Outage, run_paths: RunPaths) -> None:
    """Run the scenario in containers with this kind of outage, and write the run and its verdict to `run_paths`."""

    class System(Amberio):
        def own_suite(self, scenario: Scenario) -> Suite:
            return Suite(lambda context: [OutageWorkload(jobs, outage, self._deploy(context), context)], [_verify])

    origin = SharedOriginShape(SHORT_TTL_S, serves_stale=True, cache_bytes=CACHE_BYTES)
    scenario = _OutageScenario("outage", "Real clients work while the uplink is down.", shared_origin=origin)
    await run(System.with_mutants(), scenario, run_paths, backend="docker")


class OutageWorkload(Workload):
    """The workload that plays the site's operator, clients and uplink. It stops at the first problem."""

    def __init__(self, jobs: Sequence[Job], outage: Outage, deployment: RealDeployment, context: RunContext) -> None:
        self._jobs, self._outage, self._deployment = jobs, outage, deployment
        self._cluster, self._operator, self._recorder = deployment.cluster, Operator(deployment), context.recorder
        self._context = context
        self._results = context.paths.root / "results"
        self._problems: list[str] = []

    def existing(self) -> list[ExistingObject]:
        return [
            ExistingObject(f"{bucket}/{key}", body, "application/octet-stream")
            for bucket, job in itertools.product(BUCKETS, self._jobs)
            for key, body in job.objects.items()
        ]

    async def set_up(self) -> None:
        assert self._cluster.origin is not None
        self._origin = self._cluster.origin
        self._results.mkdir()
        await self._operator.await_health(*self._cluster.nodes)
        for bucket, settings in BUCKETS.items():
            await HarnessTrace(self._context).attach(self._operator, bucket, **location(f"{bucket}/"), **settings)
            await self._operator.await_transfer(bucket)
            await self._operator.call("admin:PinCache", bucket=bucket, prefix="")
            await self._operator.call("admin:WarmCache", bucket=bucket, prefix="")

    async def run(self, phase: LoadPhase) -> None:
        first, second, third = nodes = self._cluster.nodes
        try:
            await self._run_jobs("before the outage", nodes)
            await self._cut_uplink()
            await self._upload(first)

            await self._operator.cut_power(first, second)
            await self._operator.stop(third)
            await self._operator.start(*nodes)

            # Jobs cannot run during the pause, because only one node has each page of a body.
            self._cluster.pause(first)
            await self._await_status(first, "down", (second, third))
            await self._check_lists((second, third))
            await self._upload(second)
            self._cluster.resume(first)
            await self._await_status(first, "healthy", nodes)

            await self._run_jobs("in the outage", (second, third, first))
            await self._upload(first)
            await self._check_lists(nodes)
            await self._repair_uplink()
        except HarnessError as error:
            self._problems.append(str(error))
            await self._cluster.repair()

    def post_mortem(self) -> list[str]:
        return self._problems

    def report_fields(self) -> Mapping[str, object]:
        return {"manifest": CACHE_MANIFEST_NAME, "history_checked_by": "the comparison of the jobs' results"}

    async def _run_jobs(self, when: str, nodes: Sequence[str]) -> None:
        """Run each job on each bucket, through the nodes in turn."""
        for (bucket, job), node in zip(itertools.product(BUCKETS, self._jobs), itertools.cycle(nodes)):
            digest = await self._run_client(f"{job.name} {when}", job.run, bucket, node)
            expect(f"the result of {job.name} on the bucket {bucket} through {node} {when}", digest, job.expected)

    async def _upload(self, node: str) -> None:
        """Add files to the directory of results, and check that `aws s3 sync` uploads these and no earlier ones."""
        for number, size_bytes in enumerate(UPLOAD_SIZES_BYTES, start=len(self._local_results())):
            file = self._results / f"{number}.bin"
            file.write_bytes(random.Random(number).randbytes(size_bytes))
            os.utime(file, (0, 0))  # A file from the same second as its upload would look newer than the object.
        sync = partial(aws_sync, source=self._results, destination=f"s3://{UPLOADS}")
        lines = await self._run_client("upload", sync, WRITE_BACK, node, is_write=True)
        expect(f"the number of uploads in {lines}", len(lines), len(UPLOAD_SIZES_BYTES))

    async def _cut_uplink(self) -> None:
        """Begin the outage, and give the origin a new object, which would show in lists if the cut had failed."""
        for node in self._cluster.nodes:
            self._origin.route(node).faults.outage = self._outage
        with closing(self._deployment.origin_connection()) as direct:
            response = await direct.request("PUT", f"/{BUCKET}/{EXPIRED}/{FOREIGN_KEY}", SOMEBODY, b"", TIMEOUT_S)
        expect("the status of a direct write to the origin", response.status, 200)
        await asyncio.sleep(SHORT_TTL_S)

    async def _check_lists(self, nodes: Sequence[str]) -> None:
        """Check that these nodes list the shared buckets as they were before the outage, and know what is absent."""
        keys = sorted(key for job in self._jobs for key in job.objects)
        for node, (bucket, source) in itertools.product(nodes, {FRESH: b"hit", EXPIRED: b"stale"}.items()):
            listed, what = await self._get(node, f"/{bucket}?list-type=2"), f"the bucket {bucket} through {node}"
            expect(f"the source of the list of {what}", listed.headers.get(b"x-amberio-cache"), source)
            expect(f"the list of {what}", texts(listed, "Key"), keys)
            expect(f"an absent key of {what}", (await self._get(node, f"/{bucket}/{FOREIGN_KEY}")).status, 404)

    async def _repair_uplink(self) -> None:
        """Check that the uplink has been down until now, end the outage, and wait until both sides have caught up."""
        expect("the uploads that reached the origin in the outage", self._shipped_results(), {})
        for node in self._cluster.nodes:
            route = self._origin.route(node)
            expect(f"whether the outage has stopped requests of {node}", route.done["outage"] > 0, True)
            route.faults.outage = None
            self._origin.end_hanging_requests(node)

        async def is_foreign_key_listed() -> bool:
            return FOREIGN_KEY in texts(await self._get(self._cluster.nodes[0], f"/{EXPIRED}?list-type=2"), "Key")

        await until("the other site's object is listed", is_foreign_key_listed)
        await until("the origin has all uploads", lambda: self._shipped_results() == self._local_results())

    async def _await_status(self, node: str, status: str, observers: Sequence[str]) -> None:
        async def is_reported(observer: str) -> bool:
            members = json.loads((await self._get(observer, "/_/api/v1/nodes")).body)["nodes"]
            return any((each["node_id"], each["status"]) == (node, status) for each in members)

        for observer in observers:
            await until(f"{observer} reports {node} as {status}", partial(is_reported, observer))

    async def _run_client(
        self, name: str, client: Callable[[Target], _T], bucket: str, node: str, *, is_write: bool = False
    ) -> _T:
        """Run a client on a bucket through a node, record that in the history, and return the client's result."""
        recorder, host = self._recorder, str(self._cluster.system.cluster[node].address)
        invoke_us = recorder.clock.now_us()
        try:
            result = await asyncio.to_thread(client, Target(host, ROOT_KEY.id, ROOT_KEY.secret, bucket))
        except AssertionError as error:
            raise BrokenPromise(f"{name} fails on the bucket {bucket} through {node}: {error}") from None
        fields = {"client": "jobs", "function": name, "key": bucket, "node": node, "result": result, "outcome": "ok"}
        times = {"invoke_us": invoke_us, "return_us": recorder.clock.now_us()}
        recorder.record(Operation(id=recorder.operations, **fields, **times), is_write=is_write)
        return result

    async def _get(self, node: str, target: str) -> Response:
        response = await send_once(self._cluster, node, "GET", target, None, {}, TIMEOUT_S)
        if response is None or response.status >= 500:
            raise BrokenPromise(f"GET {target} through {node} fails: {response}")
        return response

    def _local_results(self) -> dict[str, str]:
        """Return the MD5 of each file that has been uploaded to the cluster, by its name."""
        return tree(self._results)

    def _shipped_results(self) -> dict[str, str | None]:
        """Return the MD5 of each uploaded file that the origin has, by its name, from the origin's own log."""
        changes = (each for each in self._origin.changes() if each.key.startswith(UPLOADS) and not each.is_refused)
        return {each.key.removeprefix(UPLOADS): each.etag for each in changes}


class _OutageScenario(AmberioScenario):
    def workload_needs(self) -> Mapping[str, Capability]:
        return {"the outage": Capability.ORIGIN}


async def _verify(run_paths: RunPaths) -> Verdict:
    """Replay the run's traces with TLC, and compare what they claim about the origin with the origin's responses."""
    verdict, manifest = await verify(run_paths), manifests.read(spec_file(CACHE_MANIFEST_NAME))
    verdict.notes[:] = [note for note in verdict.notes if note != claims.NOT_COMPARED]
    return verdict.extended(claims.check(TracedRun(run_paths.root, manifest, read_traces(run_paths.root, manifest))))
