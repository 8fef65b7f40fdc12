"""`checker explain`: answers questions about the replay of one event."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Annotated

import typer

from checker.cli.options import (
    AsJson,
    Libraries,
    ManifestFile,
    ModuleConfig,
    Position,
    SetAside,
    Timeout,
    TlcJar,
    TraceModuleFile,
    refuse_options,
)
from checker.errors import CannotCheck
from checker.questions.answers import ask
from checker.questions.subjects import OfManifest, OfModule, Subject, Violation, located
from checker.replay.replay import Replay
from checker.run.provenance.choice import WhichSpecs, chosen_specs
from checker.support.progress import Progress
from checker.support.terminal import echo, echo_json
from checker.support.untrusted import require_regular_files
from checker.tla import tlc
from checker.trace import manifest as manifests
from checker.trace.behaviours import behaviours_of, read_traces
from checker.trace_module.check import ModuleOptions, module_of
from checker.trace_module.log import read_log
from checker.trace_module.search import HEAP_MB, search
from checker.verify import Options, verify


def explain_command(
    paths: Annotated[list[Path], typer.Argument(metavar="PATH", help="A run directory, or logs, as for `verify`.")],
    at: Annotated[
        str | None,
        typer.Option(
            metavar="EVENT",
            help="Ask about this event: its id, its file and line, or its position.",
            show_default="the first refused event, or the last",
        ),
    ] = None,
    expressions: Annotated[
        list[str] | None, typer.Option("--eval", metavar="EXPR", help="Print the value of this TLA+ expression there.")
    ] = None,
    watched: Annotated[
        list[str] | None,
        typer.Option("--when", metavar="EXPR", help="Find the event, up to that one, at which this last changed."),
    ] = None,
    key: Annotated[str | None, typer.Option("--key", metavar="KEY", help="Look only at the trace of this key.")] = None,
    manifest: ManifestFile = None,
    trace_module: TraceModuleFile = None,
    config: ModuleConfig = None,
    set_aside: SetAside = None,
    position: Position = None,
    libraries: Libraries = None,
    tlc_jar: TlcJar = None,
    timeout_s: Timeout = 900.0,
    as_json: AsJson = False,
) -> None:
    """Ask the replay about one event of a run.

    Without --eval and --when, the command shows what the event changed, the state, and the actions that were enabled
    before it. Expressions are evaluated in the state after the event or, if it is refused, before it. The run may be
    accepted or refused. The current specs are used, and nothing is written.

    Example: checker explain runs/broken
             checker explain runs/broken --at n2.1.29 --eval 'promised' --when 'promised[2]'
             checker explain --trace-module Trace.tla log.ndjson --at 90
    """
    options = Options(manifest, tlc_jar, 1, timeout_s, libraries=tuple(libraries or ()), more_dirs=tuple(paths[1:]))
    if trace_module:
        refuse_options({"manifest": manifest, "key": key}, "does not apply to --trace-module")
        opened = _of_module(paths, ModuleOptions(trace_module, config, position, None, set_aside or ()), options, at)
    else:
        refuse_options({"config": config, "position": position, "set-aside": set_aside or None}, "needs --trace-module")
        opened = _of_manifest(paths[0], options, at, key)
    with Progress("explain", "replaying"), tlc.resident_jvm(HEAP_MB), opened as subject:
        answer = ask(subject, expressions or (), watched or (), timeout_s)
    if as_json:
        echo_json(answer)
    else:
        echo("\n".join(answer.lines()))


@contextmanager
def _of_manifest(run: Path, options: Options, at: str | None, key: str | None) -> Iterator[Subject]:
    for each in (run, *options.more_dirs):
        require_regular_files(each)
    with chosen_specs(run, options.manifest, WhichSpecs.CURRENT, options.more_dirs, options.libraries) as specs:
        manifest = manifests.read(specs.manifest, options.libraries, options.tlc_jar)
    traces = read_traces(run, manifest, options.more_dirs)
    behaviours = behaviours_of(traces, manifest)
    if not any(behaviours):
        raise CannotCheck(f"{run}: the traces have no event of {manifest.name}")
    violated = ""
    if at is None:
        verdict = verify(run, replace(options, specs=WhichSpecs.CURRENT, is_brief=True, varies_fields=False))
        refused = ((each.key, each.event) for each in verdict.anomalies if each.event and key in (None, each.key))
        key, event = next((each for each in refused if each[1].action in manifest.kinds), (key, None))
        violated = event.violated if event else ""
        at = event.id if event else str(len(behaviours[traces.keys.index(key) if key in traces.keys else 0]))
    number, position = located(traces, behaviours, at, key)
    tool = tlc.locate(options.tlc_jar)
    with Replay(
        manifest, traces, tool.depth_first() if manifest.branching and not manifest.spec else tool, jvms=1
    ) as replay:
        yield OfManifest(
            replay, number, behaviours[number], position, Violation(position, violated) if violated else None
        )


@contextmanager
def _of_module(paths: Sequence[Path], wanted: ModuleOptions, options: Options, at: str | None) -> Iterator[Subject]:
    if paths[1:]:
        raise CannotCheck("with --trace-module, each log is a trace of its own; name only one")
    module = module_of(wanted, options)
    log = read_log(paths[0], has_lines=module.inputs.has_lines)
    if at is not None and not (at.isdecimal() and int(at)):
        raise CannotCheck(f"--at {at}: with --trace-module, give the event's position, from 1, as the module counts it")
    outcome = search(module, log, options.timeout_s)
    yield OfModule(module, log, outcome, int(at or outcome.refused_at or outcome.length))
