"""`checker weaken`: weakens the spec by one condition at a time, and reports whether anything notices."""

import os
import random
import shutil
import tempfile
from dataclasses import replace
from pathlib import Path
from typing import Annotated

import typer
from rich.console import Console

from checker.cli.options import AsJson, ManifestFile, Strict, Timeout, TlcJar
from checker.errors import CannotCheck
from checker.modelcheck.model import BoundedModel, find_models, module_folders
from checker.modelcheck.weaken import (
    MODEL_STATES_MAX,
    Corpus,
    ModelOracle,
    Oracles,
    WeakeningReport,
    WeakeningResult,
    read_survivors,
    report,
)
from checker.modelcheck.weakenings import Weakening, weakenings
from checker.progress import Progress
from checker.run_file import manifest_of
from checker.terminal import Terminal, echo_json
from checker.tla import tlc
from checker.tla.libraries import module_texts, write_modules
from checker.trace import manifest as manifests
from checker.trace.manifest import Manifest


def weaken_command(
    runs: Annotated[
        list[Path], typer.Argument(metavar="RUN", help="The directories of runs with valid traces and corrupted ones.")
    ],
    manifest: ManifestFile = None,
    only: Annotated[
        list[str] | None,
        typer.Option("--only", metavar="TEXT", help="Try only the weakenings with this text in their name."),
    ] = None,
    sample: Annotated[
        int | None, typer.Option(min=1, metavar="N", help="Try only this many weakenings, drawn at random.")
    ] = None,
    seed: Annotated[int, typer.Option(metavar="N", help="Draw the weakenings of --sample with this seed.")] = 0,
    each: Annotated[
        bool, typer.Option("--each", help="Also run the models on weakenings that the runs have already caught.")
    ] = False,
    model_states: Annotated[
        int, typer.Option(min=0, metavar="N", help="Try only the models with at most this many states.")
    ] = MODEL_STATES_MAX,
    jobs: Annotated[
        int | None,
        typer.Option(
            min=1, metavar="N", help="Run at most this many TLC processes at a time.", show_default="one for each core"
        ),
    ] = None,
    timeout_s: Timeout = 300.0,
    as_json: AsJson = False,
    tlc_jar: TlcJar = None,
    is_strict: Strict = False,
) -> None:
    """Weaken a spec, and see whether anything notices.

    Each condition of each action is dropped in turn. The runs or the bounded models must notice.

    Example: checker weaken runs/corpus --only Accept
    """
    console = Terminal(stderr=as_json, markup=False)
    original = manifests.read(manifest_of(runs[0], manifest), tlc_jar=tlc_jar)
    with tempfile.TemporaryDirectory(prefix="weaken-") as scratch:
        spec = _snapshot(original, Path(scratch, "modules"))
        every = weakenings(spec)
        chosen = _chosen(every, only, sample, seed)
        tool = tlc.locate(tlc_jar)
        corpora = [_corpus(console, tool, spec, run, timeout_s) for run in runs]
        models = _models(spec, model_states)
        oracles = Oracles(corpora, ModelOracle(tool, models, timeout_s), each, jobs or os.cpu_count() or 1)
        results = _check(console, oracles, chosen)
    survivors = read_survivors(spec.path.parent / "survivors.toml")
    result = report(results, chosen, survivors, original.scope(tool.release), whole=len(chosen) == len(every))
    if as_json:
        echo_json(result)
    else:
        _summarize(console, result)
    raise typer.Exit(result.scope.exit_code(result.exit_code, is_strict))


def _check(console: Console, oracles: Oracles, chosen: list[Weakening]) -> list[WeakeningResult]:
    left = reversed(range(len(chosen)))
    with Progress("weaken", f"{len(chosen)} weakenings in the corpus") as progress:

        def seen(one: WeakeningResult) -> None:
            console.print(_line(one))
            progress.notify(f"{next(left)} weakenings left")

        return oracles.check(chosen, seen)


def _snapshot(manifest: Manifest, folder: Path) -> Manifest:
    """Copy a manifest's modules into `folder`, and return a manifest that uses the copies.

    The command runs for minutes, and edits to the spec during that time must not affect it.
    """
    write_modules(module_texts((*manifest.search_path, *module_folders(manifest.modules))), folder)
    for config in manifest.modules.rglob("*.cfg"):
        shutil.copy(config, folder)
    return replace(manifest, modules=folder)


def _models(spec: Manifest, states_max: int) -> list[BoundedModel]:
    every = find_models(spec.name, spec.modules) if any(spec.modules.glob("*MC.*.cfg")) else []
    return [model for model in every if (model.states or 0) <= states_max]


def _chosen(every: list[Weakening], only: list[str] | None, sample: int | None, seed: int) -> list[Weakening]:
    chosen = [one for one in every if not only or any(text in one.name for text in only)]
    if not chosen:
        raise CannotCheck(f"--only {' '.join(only or [])}: no weakening has that in its name; `--only :` lists all")
    if sample is not None and sample < len(chosen):
        chosen = random.Random(seed).sample(chosen, sample)
    return chosen


def _corpus(console: Console, tool: tlc.Tool, spec: Manifest, run: Path, timeout_s: float) -> Corpus:
    with Progress("weaken", "the corpus, as the spec is"):
        corpus = Corpus(tool, spec, run, timeout_s)
    console.print(
        f"{run}: {len(corpus.names)} traces with {corpus.events:,} events; the spec accepts {len(corpus.accepted)}",
    )
    return corpus


def _line(one: WeakeningResult) -> str:
    noticed = [f"the corpus {one.corpus}"] if one.corpus else []
    noticed += [f"the model {one.models}"] if one.models else []
    return f"{'killed  ' if one.killed else 'SURVIVES'}  {one.name}\n              {'; '.join(noticed) or 'nothing'}"


def _summarize(console: Console, result: WeakeningReport) -> None:
    for problem in result.problems:
        console.print(f"\n{problem}")
    by_corpus, by_models = (sum(bool(found) for found in column) for column in zip(*_columns(result), strict=True))
    console.print(
        f"\n{len(result.results)} weakenings: {result.killed} noticed ({by_corpus} by the corpus, {by_models} by the "
        f"models), {len(result.results) - result.killed} survive; "
        + result.scope.qualified(
            "each of them is explained" if not result.problems else f"{len(result.problems)} faults"
        ),
    )


def _columns(result: WeakeningReport) -> list[tuple[str, str]]:
    return [(one.corpus, one.models) for one in result.results]
