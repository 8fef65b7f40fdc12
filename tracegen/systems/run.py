"""One run of a plug-in: start it, load it while faults are injected, stop it, and judge the history and the traces."""

import asyncio
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from checker.errors import CannotCheck
from checker.history import Fault, History, Model, check_history, find_model, write_history
from checker.progress import Notify
from checker.report import write_reports
from checker.verdict import TRACE, Check, Verdict, run_check
from tracegen.core.errors import HarnessError
from tracegen.core.interruption import run_interruptibly
from tracegen.core.redaction import redacted
from tracegen.core.run_paths import RunPaths
from tracegen.core.system import System
from tracegen.systems.cluster import running
from tracegen.systems.events import judge_events
from tracegen.systems.faults import FAULT_S, Injected, Injector, chosen_faults
from tracegen.systems.load import Load
from tracegen.systems.workloads import Workload, chosen_workload

CLIENTS_PER_NODE: Final = 2


@dataclass(frozen=True, kw_only=True)
class Settings:
    """The options of `tracegen system`. None leaves the choice to the plug-in."""

    workload: str | None = None
    model: str | None = None
    faults: Sequence[str] | None = None
    seconds: float = 20.0
    fault_s: float = FAULT_S
    clients: int | None = None
    rate_per_s: float = 200.0
    seed: int = 1
    deadline_s: float = 120.0
    keep: bool = False


@dataclass(frozen=True)
class _Recorded:
    history: History
    faults: list[Injected]
    crashes: list[str]
    problems: list[str]


def run_system(system: System, settings: Settings, run_paths: RunPaths, notify: Notify = lambda _: None) -> Verdict:
    """Run and judge a system, and write the reports. Raises HarnessError if it cannot be started as asked."""
    workload = chosen_workload(system, settings.workload)
    model = _model(system, workload, settings.model)
    recorded = run_interruptibly(_record(system, workload, settings, run_paths, notify))
    notify(f"judging {len(recorded.history.operations):,} operations")
    history = check_history(model, recorded.history, settings.deadline_s)
    verdict = Verdict(checks=[])
    if system.manifest is not None:
        notify("checking the traces")
        try:
            verdict = run_interruptibly(judge_events(system, run_paths)).verdict
        except HarnessError as error:
            verdict = Verdict(checks=[Check(TRACE, reasons=[redacted(str(error), system.options)])])
    notes = [redacted(crash, system.options) for crash in recorded.crashes]
    if history.anomalies and recorded.faults:
        notes.append("a fault near an anomaly need not be its cause; try again with --faults none")
    options = {name: redacted(str(value), system.options) for name, value in system.options.items()}
    verdict = replace(verdict, run=str(run_paths.root)).extended(
        replace(history, reasons=[redacted(reason, system.options) for reason in history.reasons]),
        run_check((), (redacted(problem, system.options) for problem in recorded.problems)),
        notes=notes,
        about={**options, "system": system.name, "workload": workload.name, "seed": str(settings.seed)},
    )
    write_reports(verdict, run_paths.root, history=recorded.history)
    return verdict


def on_timeline(faults: Sequence[Injected]) -> list[Fault]:
    """The faults as a history records them."""
    return [
        Fault(
            name=each.kind,
            took_effect=each.took_effect,
            nodes=each.nodes,
            start_us=int(each.start_s * 1e6),
            end_us=int(each.end_s * 1e6),
            detail=each.evidence,
        )
        for each in faults
    ]


def _model(system: System, workload: Workload, asked: str | None) -> Model:
    own = str(system.folder / workload.model) if workload.model.endswith(".py") else workload.model
    try:
        return find_model(asked or own)
    except CannotCheck as error:
        raise HarnessError(str(error)) from None


async def _record(
    system: System, workload: Workload, settings: Settings, run_paths: RunPaths, notify: Notify
) -> _Recorded:
    kinds = chosen_faults(system, settings.faults)
    notify("starting the nodes")
    async with running(system, run_paths, kinds, keep=settings.keep) as cluster:
        clients = settings.clients or CLIENTS_PER_NODE * len(cluster.nodes)
        load = Load(cluster, workload, settings.seed, clients / settings.rate_per_s)
        injector = Injector(cluster, kinds, settings.seed, settings.fault_s, load.writes, load.origin_s, notify)
        try:
            async with load.applied(clients):
                notify(f"load from {clients} clients, for {settings.seconds:g} s")
                end_s = time.monotonic() + settings.seconds
                await injector.run(lambda: time.monotonic() >= end_s)
                await asyncio.sleep(end_s - time.monotonic())
                notify("the last operations")
            evidence = {fault.kind: fault.evidence for fault in injector.injected}
            problems = [f"{kind} never took effect: {evidence[kind]}" for kind in injector.ineffective]
        except HarnessError as error:
            problems = [str(error)]
        finally:
            history = History(list(load.operations.values()), on_timeline(injector.injected))
            write_history(history, run_paths.history)
    return _Recorded(history, injector.injected, cluster.crashes, problems + load.never_succeeded())
