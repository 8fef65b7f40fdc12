"""Checks logs with a trace module, and returns one verdict."""

import os
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from checker.errors import CannotCheck
from checker.support.progress import Notify
from checker.tla import tlc
from checker.trace_module.checkpoints import saving
from checker.trace_module.coverage import ActionCounter
from checker.trace_module.inputs import LEVEL
from checker.trace_module.log import Log, columns, placeholder_fields, read_log
from checker.trace_module.module import TraceModule, read_module
from checker.trace_module.near_misses import compare_names, require_whole_runs
from checker.trace_module.refusal import explain, reasons_of
from checker.trace_module.search import Additions, Outcome, has_failed_in_reason, outcome_of, run_tlc
from checker.verdict import TRACE, Check, ReplayDetails, Verdict
from checker.verdict.scope import Detail, Inputs, Scope, counted
from checker.verify import Options

COMBINED_S: Final = 60.0
COMBINED_PER_RECORD_S: Final = 0.02
COMBINED_MAX_S: Final = 600.0
"""The time after which a run that decides and counts is given up, because the counting may be what takes so long."""
_PROMISE: Final = "The trace module allows every event of each log."
_FIRST_PATH: Final = "with --first-path, TLC checked only the states that it visited until it had consumed the log"
_COMPOSITION: Final = "-Dtlc2.tool.impl.Tool.cdot=true"
"""The option with which a current TLC composes actions, as modules do for events that stand for several steps."""


@dataclass(frozen=True)
class ModuleOptions:
    """The settings for a trace module. `checker audit --help` describes the options with the same names."""

    trace_module: Path
    config: Path | None = None
    position: str | None = None
    next: str | None = None
    set_aside: Sequence[str] = ()
    first_path: bool = False


@dataclass(frozen=True)
class Accepted:
    """The logs that a module has accepted, each with the outcome of its search, and `SpecScope.actions` for them."""

    module: TraceModule
    logs: Sequence[tuple[Log, Outcome]]
    actions: dict[str, bool | None]


def verify_logs(
    files: Sequence[Path],
    wanted: ModuleOptions,
    options: Options,
    notify: Notify = lambda stage: None,
    audit: Callable[[Accepted, Executor], Check] | None = None,
) -> Verdict:
    """Check each log as a separate trace, and return the verdict. Errors go into its `reasons`.

    Of `options`, only `tlc_jar`, `session`, `libraries`, `jvms` and `timeout_s` apply. If all logs are accepted,
    `audit` makes a further check, with the pool that runs TLC.
    """
    began_s, run = time.monotonic(), str(files[0]) if len(files) == 1 else counted(len(files), "log")
    with ThreadPoolExecutor(options.jvms or os.cpu_count()) as pool:
        try:
            module = module_of(wanted, options)
            check, accepted = _check_logs(
                module, files, wanted, pool, options.timeout_s, notify, is_audited=bool(audit)
            )
            checks = [check, audit(accepted, pool)] if audit and check.status == "accepted" else [check]
        except CannotCheck as error:
            return Verdict(run=run, checks=[Check(TRACE, reasons=[str(error)], promise=_PROMISE)])
        except BaseException:
            pool.shutdown(wait=False, cancel_futures=True)
            tlc.stop_all()
            raise
    return Verdict(
        run=run,
        checks=checks,
        about={"next event": f"{module.events}[{module.position}]".replace(LEVEL, 'TLCGet("level")')},
        notes=[] if audit else ["the trace module decides what is compared; `checker audit` shows what it leaves out"],
        inputs=Inputs(tuple(map(str, files))),
        replay=ReplayDetails(spec=module.name, traces=len(files), canary=None),
        scope=Scope([module.inputs.tool.release], [msgspec.structs.replace(module.scope, actions=accepted.actions)]),
        stages={"total": round(time.monotonic() - began_s, 2)},
    )


def module_of(wanted: ModuleOptions, options: Options) -> TraceModule:
    """Read a trace module for the TLC that the options select. Raises CannotCheck."""
    tool = (options.session.tool if options.session else tlc.locate(options.tlc_jar)).depth_first()
    tool = replace(tool, java_options=(*tool.java_options, _COMPOSITION))
    return read_module(tool, wanted.trace_module, wanted.config, wanted.position, options.libraries, wanted.set_aside)


def _check_logs(
    module: TraceModule,
    files: Sequence[Path],
    wanted: ModuleOptions,
    pool: Executor,
    timeout_s: float | None,
    notify: Notify,
    *,
    is_audited: bool,
) -> tuple[Check, Accepted]:
    total, accepted = Check(TRACE, promise=_PROMISE), []
    if wanted.first_path and module.is_exhaustive:
        module = replace(module, is_exhaustive=False)
        total.notes.append(_FIRST_PATH)
    counter = ActionCounter(module, wanted.next)
    results = pool.map(partial(_check_log, module, counter, timeout_s, is_audited), files)
    for file, (check, found) in zip(files, results, strict=True):
        total = total.merged(check)
        total.keys[str(file)] = check.status
        accepted += [found] if found else []
        notify(f"checked {len(total.keys)} of {counted(len(files), 'log')}")
    if left_out := sum(max(0, len(log.records) - outcome.length) for log, outcome in accepted):
        total.notes.append(f"the module leaves {counted(left_out, 'record')} out of {module.events}")
    if passed := sum(outcome.length - outcome.stepped for _, outcome in accepted):
        total.notes.append(f"no step began at {counted(passed, 'event')}, which the module may not have checked")
    records = [each for log, _ in accepted for each in log.records]
    if inexact := placeholder_fields(fields := columns(records)):
        total.notes.append(
            f"TLC has only integers of 32 bits, and got other numbers as text in: {', '.join(sorted(inexact))}"
        )
    actions: dict[str, bool | None] = {}
    if total.status == "accepted":
        require_whole_runs(module, [log.records for log, _ in accepted])
        actions, notes = counter.result(accepted, pool)
        total.notes.extend(notes)
        total.notes.extend(compare_names(module, records, fields, actions))
    return total, Accepted(module, accepted, actions)


def _check_log(
    module: TraceModule, counter: ActionCounter, timeout_s: float | None, is_audited: bool, file: Path
) -> tuple[Check, tuple[Log, Outcome] | None]:
    """Return the check of one log and, if the log is accepted, what an audit needs of it."""
    try:
        log = read_log(file, has_lines=module.inputs.has_lines)
        outcome = _decide(module, log, counter, timeout_s, prints_events=is_audited)
    except CannotCheck as error:
        return Check(TRACE, reasons=[str(error) if str(error).startswith(str(file)) else f"{file}: {error}"]), None
    notes: list[str] = [Detail(f"{file}: TLC found {counted(outcome.tlc.distinct, 'state')}"), *outcome.tlc.warnings]
    if outcome.refused_at is None and module.formulas.undecided:
        return Check(TRACE, reasons=module.formulas.undecided), None
    if outcome.refused_at is None:
        return Check(TRACE, observations=outcome.length, notes=notes), (log, outcome)
    return Check(TRACE, [explain(module, log, outcome, timeout_s)], observations=outcome.length, notes=notes), None


def _decide(
    module: TraceModule, log: Log, counter: ActionCounter, timeout_s: float | None, *, prints_events: bool
) -> Outcome:
    """Decide, locate and count in one run of TLC. If that run has any error, the decision is made again without it.

    The errors are those of `outcome_of`.
    """
    _, reasons = reasons_of(module)
    limit_s = min(COMBINED_S + COMBINED_PER_RECORD_S * len(log.records), COMBINED_MAX_S, timeout_s or COMBINED_MAX_S)
    combined = replace(saving(module, counter.additions()), reasons=reasons, prints_events=prints_events)
    result = run_tlc(module, log, limit_s, combined)
    if not result.error:
        outcome = outcome_of(module, result)
        counter.add(log, outcome)
        if outcome.refused_at is None or outcome.refused_at in outcome.events or prints_events:
            return outcome
    if not has_failed_in_reason(result):
        result = run_tlc(module, log, timeout_s, Additions(reasons=reasons))
    if has_failed_in_reason(result):
        result = run_tlc(module, log, timeout_s, Additions())
    return outcome_of(module, result)
