"""The outage scenario: pins keep the jobs of `jobs.py` running without an uplink, after restarts and with a node down.

The harness's runner provides the nodes, the origin and the checker. `OutageWorkload.run` has the order of events.
"""

import asyncio
import itertools
import json
import os
import random
import threading
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final, TypeVar

from botocore.credentials import Credentials

from checker.history import TracedRun
from checker.operations import Operation
from checker.support.resources import spec_file
from checker.systems.amberio import claims
from checker.trace import manifest as manifests
from checker.trace.behaviours import read_traces
from checker.verdict import Verdict
from integration.outage.jobs import Job, Target, aws_sync
from integration.outage.writers import FOLDER, Writer
from integration.support.clients import tree
from integration.support.cluster import boto_client
from tracegen.amberio import CACHE_MANIFEST_NAME
from tracegen.amberio.cluster.client.sender import ROOT_KEY, send_once
from tracegen.amberio.cluster.deployment.real import TIMEOUT_S, RealDeployment
from tracegen.amberio.cluster.origin.s3 import BUCKET, KEY, Address, ProxiedOrigin, location
from tracegen.amberio.cluster.procedures.operator import Operator, eventually
from tracegen.amberio.cluster.scripting import BrokenPromise, expect, texts, until
from tracegen.amberio.load.shared_origin.trace import HarnessTrace
from tracegen.amberio.scenarios.scenario import AmberioScenario, SharedOriginShape
from tracegen.amberio.system import Amberio
from tracegen.core.cluster import Outage, Response
from tracegen.core.errors import HarnessError
from tracegen.core.nemesis import Capability
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import Scenario
from tracegen.core.workload import LoadPhase, RunContext, Suite, Workload
from tracegen.runner.checking import verify
from tracegen.runner.run import run

FRESH, EXPIRED, WRITE_BACK = "fresh", "expired", "write-back"
SHORT_TTL_S: Final = 1.0
EXCLUSIVE: Final = {"mode": "write_back", "ttl_s": 60, "accepts_ignored_conditions": True}  # MinIO ignores some.
PINNED: Final[Mapping[str, Mapping[str, object]]] = {
    FRESH: {"ttl_s": 3600},
    EXPIRED: {"ttl_s": SHORT_TTL_S, "serves_stale": True},
    WRITE_BACK: EXCLUSIVE,
}
"""The settings of each pinned bucket's origin, which is a folder with the bucket's name in the run's S3 store."""
SCANNED, BACKLOG = "scanned", "backlog"
OTHERS: Final[Mapping[str, Mapping[str, object]]] = {SCANNED: {"ttl_s": 3600}, BACKLOG: EXCLUSIVE}
"""The same for the buckets without a pin, whose data fills the caches."""
CACHE_BYTES: Final = 24 * 2**20
FILLER: Final = random.Random(0).randbytes(2**20)
FILLERS: Final = 3 * CACHE_BYTES // len(FILLER)
BACKLOG_WRITE_BYTES: Final = 2**18
"""A share is exceeded by the writes that were admitted last, so these are small beside the eighth that it leaves."""
WRITES_MIN: Final = 5
"""The number of writes that each writer makes before the outage, which include one of each kind."""
WRITE_TIMEOUT_S: Final = 20.0
UPLOAD_SIZES_BYTES: Final = (10, 30_000, 300_000)
RESULTS: Final = "results/"
UPLOADS: Final = f"{WRITE_BACK}/{RESULTS}"
FOREIGN_KEY: Final = "written-by-another-site"

_T = TypeVar("_T")


async def run_outage(jobs: Sequence[Job], outage: Outage, run_paths: RunPaths, store: Address | None = None) -> None:
    """Run the scenario in containers with this kind of outage, and write the run and its verdict to `run_paths`.

    The origin is moto, or else the S3 store at the address `store`, as for `ProxiedOrigin.forward_to`.
    """

    class System(Amberio):
        def own_suite(self, scenario: Scenario) -> Suite:
            return Suite(
                lambda context: [OutageWorkload(jobs, outage, store, self._deploy(context), context)], [_verify]
            )

    origin = SharedOriginShape(SHORT_TTL_S, serves_stale=True, cache_bytes=CACHE_BYTES)
    scenario = _OutageScenario("outage", "Real clients work while the uplink is down.", shared_origin=origin)
    await run(System.with_mutants(), scenario, run_paths, backend="docker")


class OutageWorkload(Workload):
    """The workload that plays the site's operator, clients and uplink. It stops at the first problem."""

    def __init__(
        self,
        jobs: Sequence[Job],
        outage: Outage,
        store: Address | None,
        deployment: RealDeployment,
        context: RunContext,
    ) -> None:
        self._jobs, self._outage, self._store_address = jobs, outage, store
        self._writers: list[Writer] = []
        self._cluster, self._operator, self._recorder = deployment.cluster, Operator(deployment), context.recorder
        self._context = context
        self._results = context.paths.root / "results"
        self._problems: list[str] = []

    async def set_up(self) -> None:
        assert isinstance(self._cluster.origin, ProxiedOrigin)
        self._origin = self._cluster.origin
        self._origin.forward_to(address := self._store_address or self._origin.address)
        self._store = boto_client("s3", "http://{}:{}".format(*address), Credentials(*KEY))
        await asyncio.to_thread(self._fill_origin)
        self._results.mkdir()
        await self._operator.await_health(*self._cluster.nodes)
        for bucket, settings in (PINNED | OTHERS).items():
            await HarnessTrace(self._context).attach(self._operator, bucket, **location(f"{bucket}/"), **settings)
            await self._operator.await_transfer(bucket)
        for bucket in PINNED:
            await self._operator.call("admin:PinCache", bucket=bucket, prefix="")

    async def run(self, phase: LoadPhase) -> None:
        first, second, third = nodes = self._cluster.nodes
        try:
            for bucket in PINNED:
                pin = await self._operator.await_pin(bucket, "")
                expect(f"whether the pin is ready in {pin}", pin and pin["is_ready"], True)
            await self._run_jobs("before the outage", nodes)
            await self._read_other_bucket()
            await self._cut_uplink_under_writers()
            await self._upload(first)
            await self._fill_backlog(third)

            await self._operator.cut_power(first, second)
            await self._operator.stop(third)
            await self._operator.start(*nodes)

            await self._operator.stop(first)
            await self._await_status(first, "down", (second, third))
            await self._check_lists((second, third))
            await self._run_jobs("in the outage", (second, third))
            await self._upload(second)
            await self._operator.start(first)
            await self._await_status(first, "healthy", nodes)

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
        for (bucket, job), node in zip(itertools.product(PINNED, self._jobs), itertools.cycle(nodes)):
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

    def _fill_origin(self) -> None:
        objects = {f"{name}/{key}": body for name in PINNED for job in self._jobs for key, body in job.objects.items()}
        for key, body in (objects | {f"{SCANNED}/{number}": FILLER for number in range(FILLERS)}).items():
            self._store.put_object(Bucket=BUCKET, Key=key, Body=body, ContentType="application/octet-stream")

    async def _read_other_bucket(self) -> None:
        """Read as many bytes from a bucket without a pin as all caches together can hold."""
        for number, node in zip(range(FILLERS), itertools.cycle(self._cluster.nodes)):
            expect(f"the status of filler {number}", (await self._get(node, f"/{SCANNED}/{number}")).status, 200)

    async def _fill_backlog(self, node: str) -> None:
        """Write to another write-back bucket until the cluster refuses more."""
        for number in range(2 * CACHE_BYTES // BACKLOG_WRITE_BYTES):
            body = number.to_bytes(2) + FILLER[:BACKLOG_WRITE_BYTES]
            response = await send_once(self._cluster, node, "PUT", f"/{BACKLOG}/{number}", body, {}, TIMEOUT_S)
            if response and b"<Code>SlowDown</Code>" in response.body:
                return
        raise BrokenPromise("the cluster takes a backlog of twice the size of its caches")

    async def _cut_uplink_under_writers(self) -> None:
        """Begin the outage while clients write below the pins, through every node.

        Then give the origin a new object, which would show in lists if the cut had failed.
        """
        is_stopped, keys = threading.Event(), Credentials(ROOT_KEY.id, ROOT_KEY.secret)
        for bucket, node in itertools.product(PINNED, self._cluster.nodes):
            s3 = boto_client("s3", f"http://{self._host_of(node)}", keys, read_timeout=WRITE_TIMEOUT_S)
            self._writers.append(Writer(s3, bucket, node))
        with ThreadPoolExecutor(len(self._writers)) as threads:
            writing = [asyncio.wrap_future(threads.submit(writer.run, is_stopped)) for writer in self._writers]
            try:
                await until("all clients write", lambda: all(each.writes >= WRITES_MIN for each in self._writers))
                for node in self._cluster.nodes:
                    self._origin.route(node).faults.outage = self._outage
                await asyncio.to_thread(self._store.put_object, Bucket=BUCKET, Key=f"{EXPIRED}/{FOREIGN_KEY}")
                await asyncio.sleep(SHORT_TTL_S)
            finally:
                is_stopped.set()
                await asyncio.gather(*writing)
        failed = {writer.bucket for writer in self._writers if writer.unacknowledged}
        expect("the buckets in which the outage has stopped writers", failed, {FRESH, EXPIRED})

    async def _check_lists(self, nodes: Sequence[str]) -> None:
        """Check that these nodes list the pinned buckets with all acknowledged writes, and know what is absent."""
        inputs = sorted(key for job in self._jobs for key in job.objects)
        for node, bucket in itertools.product(nodes, PINNED):
            listed, what = await self._get(node, f"/{bucket}?list-type=2"), f"the bucket {bucket} through {node}"
            etags = dict(zip(texts(listed, "Key"), texts(listed, "ETag"), strict=True))
            expect(f"the list of {what}", [key for key in etags if not key.startswith((FOLDER, RESULTS))], inputs)
            for writer in (each for each in self._writers if each.bucket == bucket):
                expect(f"{writer.folder} in {what}", writer.certain(etags), writer.certain(writer.acknowledged))
            expect(f"an absent key of {what}", (await self._get(node, f"/{bucket}/{FOREIGN_KEY}")).status, 404)
            if bucket == EXPIRED:
                expect(f"the source of the list of {what}", listed.headers.get(b"x-amberio-cache"), b"stale")

    async def _repair_uplink(self) -> None:
        """Check that the uplink has been down until now, end the outage, and wait until both sides have caught up."""
        expect("the uploads that reached the origin in the outage", await self._shipped_results(), {})
        for node in self._cluster.nodes:
            route = self._origin.route(node)
            expect(f"whether the outage has stopped requests of {node}", route.done["outage"] > 0, True)
            route.faults.outage = None
            self._origin.end_hanging_requests(node)

        async def is_foreign_key_listed() -> bool:
            return FOREIGN_KEY in texts(await self._get(self._cluster.nodes[0], f"/{EXPIRED}?list-type=2"), "Key")

        await until("the other site's object is listed", is_foreign_key_listed)
        await eventually("the uploads at the origin", self._shipped_results, self._local_results())
        for bucket in PINNED:
            pin = await self._operator.await_pin(bucket, "")
            expect(f"whether the pin is ready again in {pin}", pin and pin["is_ready"], True)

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
        recorder, host = self._recorder, self._host_of(node)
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

    async def _shipped_results(self) -> dict[str, str]:
        """Return the MD5 of each uploaded file that the origin has, by its name, from the origin's own list."""
        listed = await asyncio.to_thread(self._store.list_objects_v2, Bucket=BUCKET, Prefix=UPLOADS)
        return {each["Key"].removeprefix(UPLOADS): each["ETag"].strip('"') for each in listed.get("Contents", ())}

    def _host_of(self, node: str) -> str:
        return str(self._cluster.system.cluster[node].address)


class _OutageScenario(AmberioScenario):
    def workload_needs(self) -> Mapping[str, Capability]:
        return {"the outage": Capability.ORIGIN}


async def _verify(run_paths: RunPaths) -> Verdict:
    """Replay the run's traces with TLC, and compare what they claim about the origin with the origin's responses."""
    verdict, manifest = await verify(run_paths), manifests.read(spec_file(CACHE_MANIFEST_NAME))
    verdict.notes[:] = [note for note in verdict.notes if note != claims.NOT_COMPARED]
    return verdict.extended(claims.check(TracedRun(run_paths.root, manifest, read_traces(run_paths.root, manifest))))
