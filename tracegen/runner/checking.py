"""Runs the checkers of a run, and has the usual ones: a model for the history, and `checker verify` for traces."""

import asyncio
import signal
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from checker import verify as in_process
from checker.errors import CannotCheck
from checker.history import check_history, find_model, read_history
from checker.history.catalog import FILE_SUFFIXES
from checker.replay.session import Session
from checker.report import rechecked_folder, write_reports
from checker.run.provenance.choice import WhichSpecs
from checker.verdict import RUN, TRACE, Check, Setup, Verdict, run_check
from checker.verdict.known import KnownFinding, tolerating
from checker.verdict.scope import Detail
from tracegen.core.calling import call
from tracegen.core.errors import HarnessError
from tracegen.core.redaction import redacted, redacted_verdict
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import Scenario
from tracegen.core.system import Generator, System
from tracegen.core.workload import Checker
from tracegen.runner.conversion import convert_logs
from tracegen.runner.logs import with_logs
from tracegen.runner.report import read_faults, read_report

TIMEOUT_S: Final = 900.0
TLC_S: Final = 600
"""The checker's timeout for each run of TLC. It is below `TIMEOUT_S`, so that the checker can report it."""
STOP_S: Final = 10.0


async def check(
    checkers: Sequence[Checker], run_paths: RunPaths, options: Mapping[str, str], known: Sequence[KnownFinding] = ()
) -> Verdict:
    """Run the checkers on a recorded run, write the reports into its directory, and return the combined verdict.

    The verdict includes the problems in run.json. `options` are the system's options; their secrets are masked in
    the verdict. The findings in `known` do not refuse the run. If the run has a verdict already, and no new
    one is reached, the reports go to its folder `rechecked`.
    """
    start_s, report, has_verdict = time.monotonic(), read_report(run_paths), run_paths.verdict.exists()
    verdict, *others = [await checker(run_paths) for checker in checkers]
    for other in others:
        verdict = verdict.extended(*other.checks, notes=other.notes, about=other.about)
    if not report.manifest:  # or `checker verify` has read the report
        about = {} if verdict.coverage else {**report.options, "system": report.system, "seed": str(report.seed)}
        problems = [*(each for each in report.crashes if each not in report.problems), *report.problems]
        verdict = verdict.extended(
            run_check(problems, report.inadequate, report.served_until_us or 0), notes=report.unchecked, about=about
        )
    stages = verdict.stages | {"total": round(time.monotonic() - start_s, 3)}
    checks = [with_logs(each, run_paths, report.epoch_ms_at_zero_us, options) for each in verdict.checks]
    setup = Setup(report.command, report.options, report.seed, report.versions)
    verdict = replace(verdict, run=str(run_paths.root), checks=checks, setup=setup, stages=stages)
    verdict = redacted_verdict(verdict, options)
    if known:  # in a search, another run may take the required actions that a known finding hides in this one
        own = replace(verdict, required_actions=()) if report.is_of_search else verdict
        verdict = replace(tolerating(own, known, read_faults(run_paths)), required_actions=verdict.required_actions)
    save(verdict, run_paths, has_verdict=has_verdict)
    return verdict


def save(verdict: Verdict, run_paths: RunPaths, *, has_verdict: bool) -> None:
    """Write the reports into a run's directory, unless a check without a result would replace the run's verdict.

    `has_verdict` says whether the run had a verdict before this check began.
    """
    if not has_verdict or verdict.status != "unchecked":
        write_reports(replace(verdict, recorded_status=None), run_paths.root)
    elif not verdict.is_incompatible:
        write_reports(verdict, run_paths.root, rechecked_folder(run_paths.root))


def plugin_checkers(
    system: System, generator: Generator, scenario: Scenario, session: Session | None = None
) -> list[Checker]:
    """Return a plug-in's checkers: one for its traces if it has a manifest, and one for the clients' history.

    The history is checked by the scenario's model, or else by the generator's. With a `session`, the traces are
    checked in this process, and their fields are not tried with other values. That is for making many runs.

    Raises:
        HarnessError: The model does not exist or cannot be loaded.
    """
    own = str(system.folder / generator.model) if generator.model.endswith(FILE_SUFFIXES) else generator.model
    try:
        model = find_model(scenario.clients.model or own)
    except CannotCheck as error:
        raise HarnessError(str(error)) from None

    async def check_model(run_paths: RunPaths) -> Verdict:
        history = read_history(run_paths.root)
        has_ended_early = read_report(run_paths).served_until_us is not None  # which explains the missing reads
        checked = partial(check_history, trusts_workload=has_ended_early)
        found = await call(checked, model, history, scenario.clients.check_timeout_s, timeout_s=None)
        hint = "a fault near an anomaly need not be its cause; try again with --faults none"
        return Verdict(
            checks=[replace(found, reasons=[redacted(reason, system.options) for reason in found.reasons])],
            notes=[hint] if found.anomalies and history.faults else [],
            about={"workload": generator.name},
        )

    return [check_model] if system.manifest is None else [partial(_check_events, system, session), check_model]


async def _check_events(system: System, session: Session | None, run_paths: RunPaths) -> Verdict:
    """Check what the nodes have traced or logged. The lines that `System.event` converts are converted anew."""
    manifest = system.folder / str(system.manifest)
    try:
        notes = await call(convert_logs, system, run_paths, timeout_s=TIMEOUT_S)
        if session is None:
            with tempfile.TemporaryDirectory() as unused:  # the reports are written once all checkers have run
                verdict = await verify(run_paths, f"--manifest={manifest}", "--for-harness", f"--out={unused}")
        else:
            options = in_process.Options(
                manifest, timeout_s=TLC_S, session=session, varies_fields=False, is_for_harness=True
            )
            try:
                verdict = await call(in_process.verify, run_paths.root, options, timeout_s=TIMEOUT_S)
            finally:
                session.tool.stop()
    except (CannotCheck, HarnessError) as error:
        return Verdict(checks=[Check(TRACE, reasons=[redacted(str(error), system.options)])])
    if verdict.required_actions and read_report(run_paths).is_of_search:
        notes.append(Detail("the required actions were counted over the whole search, and not in this run"))
        verdict = replace(verdict, checks=[each for each in verdict.checks if each.name != RUN])
    return replace(verdict, recorded_status=None).extended(notes=notes)


async def verify(run_paths: RunPaths, *options: str) -> Verdict:
    """Run `checker verify` on a run in a subprocess, with these additional arguments, and return its verdict.

    The current specs are used, even if the run has recorded others.

    Raises:
        HarnessError: The checker timed out, or gave no verdict at all, not even "unchecked".
    """
    process = await asyncio.create_subprocess_exec(
        sys.executable,
        "-P",  # the working directory may have a checker.py of the user's
        "-m",
        "checker",
        "verify",
        str(run_paths.root),
        "--timeout",
        str(TLC_S),
        "--json",
        f"--specs={WhichSpecs.CURRENT}",
        *options,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        async with asyncio.timeout(TIMEOUT_S):
            output, errors = await process.communicate()
    except TimeoutError:
        raise HarnessError(f"the checker has no verdict on {run_paths.root} after {TIMEOUT_S:g} s") from None
    finally:
        if process.returncode is None:
            process.send_signal(signal.SIGINT)  # it stops its JVMs
            try:
                async with asyncio.timeout(STOP_S):
                    await process.wait()
            except TimeoutError:
                process.kill()
                await process.wait()
    try:
        return msgspec.json.decode(output, type=Verdict)
    except msgspec.DecodeError as error:
        text = (output + errors).decode("utf-8", "backslashreplace")
        raise HarnessError(
            f"the checker left no verdict on {run_paths.root} ({error}); its output:\n{text.strip()}"
        ) from None
