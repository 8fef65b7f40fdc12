"""`tracegen s3 --break`: the same requests against a system plug-in, while its faults are injected.

A node serves S3 on its port `s3`, or else on its first one. The plug-in's options `access_key`, `secret_key`, `bucket`
and `region` are used if it has them.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from botocore.credentials import Credentials

from checker.history.s3.calls import Request
from checker.progress import Notify
from checker.verdict import Verdict
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.core.system import System
from tracegen.systems.cluster import running
from tracegen.systems.faults import FAULT_S, Injector, chosen_faults
from tracegen.systems.run import on_timeline
from tracegen.systems.s3 import probes, races
from tracegen.systems.s3.certify import Run, Settings
from tracegen.systems.s3.cleaning import written_keys
from tracegen.systems.s3.mix import mix
from tracegen.systems.s3.session import Session, Target, is_unanswered, together

TIMEOUT_S: Final = 5.0
READ_BACK_S: Final = 30.0
"""How long a key may stay unreadable after the last fault."""


async def certify_under_faults(
    system: System,
    faults: Sequence[str] | None,
    target: Target,
    settings: Settings,
    run_paths: RunPaths,
    notify: Notify,
) -> Verdict:
    """Start a system, test it until each fault has taken effect, and read everything back. Raises HarnessError."""
    kinds = chosen_faults(system, faults)
    if not kinds:
        raise HarnessError(f"{system.name} has no fault to inject; name some with --faults")
    notify("starting the nodes")
    async with running(system, run_paths, kinds) as cluster:
        run = Run(_target(system, cluster.nodes, target), settings, run_paths, notify)
        session = run.session
        injector = Injector(
            cluster, kinds, settings.seed, FAULT_S, lambda: session.acknowledged_writes, session.origin_s, notify
        )
        async with run.recording():
            await run.round(0)
            try:
                await _load(run, injector, settings.operations)
            finally:
                run.faults = on_timeline(injector.injected)
            if injector.ineffective:
                raise HarnessError(f"{injector.ineffective[0]} never took effect; leave it out of --faults")
            notify("reading everything back")
            await _read_back(session)
            await run.versions()
    return run.certificate()


def _target(system: System, nodes: Sequence[str], given: Target) -> Target:
    options, members = system.options, [system.cluster[name] for name in nodes]
    own = Credentials(options["access_key"], options.get("secret_key", "")) if "access_key" in options else None
    return replace(
        given,
        urls=tuple(f"http://{node.listen.get('s3', node.address)}" for node in members),
        bucket=given.bucket or options.get("bucket"),
        region=options.get("region", given.region),
        credentials=given.credentials or own,
        timeout_s=TIMEOUT_S,
    )


async def _load(run: Run, injector: Injector, requests: int) -> None:
    healed = asyncio.Event()

    async def inject() -> None:
        await injector.run(lambda: run.has_sent(requests))
        healed.set()

    async def probe_and_race() -> None:
        while not healed.is_set():
            await races.race_puts(run.session)
            others = (*probes.PROBES, probes.versions, races.race_slow_bodies, races.race_completions)
            await run.draw.choice(others)(run.session)

    await together((inject(), probe_and_race(), mix(run.session, run.draw, healed.is_set)))


async def _read_back(session: Session) -> None:
    """Read every key. One that cannot be read is neither lost nor kept, so there is no verdict then."""
    keys = iter(written_keys(session.calls))
    loop = asyncio.get_running_loop()

    async def work(client: int) -> None:
        for key in keys:
            end_s = loop.time() + READ_BACK_S
            while is_unanswered(await session.send(client, Request("GetObject", key, after_faults=True))):
                if loop.time() > end_s:
                    raise HarnessError(f"{key} cannot be read {READ_BACK_S:g} s after the faults; see the nodes' logs")

    await together(work(client) for client in range(session.clients))
