"""`checker verify`: judge one run; a summary for people, JSON and JUnit for machines, an exit code for both."""

from pathlib import Path
from typing import Annotated
from xml.etree import ElementTree

import msgspec
import typer
from rich.console import Console
from rich.table import Table

from checker.errors import CannotCheck
from checker.progress import Progress
from checker.replay.coverage import ALL
from checker.report import write as write_report
from checker.terminal import Terminal, echo, echo_json, printable
from checker.untrusted import replace_file
from checker.verdict import Verdict
from checker.verify import Options, verify

LISTED_MAX = 50  # refusals and faults listed in the summary; verdict.json has all


def verify_command(
    run: Annotated[Path, typer.Argument(help="The run directory (traces/*.ndjson, run.json), or a log.")],
    manifest: Annotated[
        Path | None, typer.Option("--manifest", help="The spec's manifest.", show_default="the run's, or spec/*.toml")
    ] = None,
    out: Annotated[
        Path | None, typer.Option("--out", help="Where verdict.json and the report go.", show_default="the run's")
    ] = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print the verdict as JSON and nothing else.")] = False,
    junit: Annotated[Path | None, typer.Option("--junit", help="Write a JUnit XML file too.")] = None,
    tlc_jar: Annotated[Path | None, typer.Option("--tlc-jar", help="The tla2tools.jar to use.")] = None,
    libraries: Annotated[
        list[Path] | None, typer.Option("--library", help="A folder or jar with TLA+ modules; may be repeated.")
    ] = None,
    seed_order: Annotated[
        int | None, typer.Option("--seed-order", help="Replay a random linear extension of the causal order.")
    ] = None,
    jvms: Annotated[int | None, typer.Option(min=1, help="JVMs at a time.", show_default="one a core")] = None,
    cluster: Annotated[
        str | None,
        typer.Option(
            metavar="ADDRESS", help="Have TLC run on the Dask cluster of this scheduler: tcp://10.0.0.5:8786."
        ),
    ] = None,
    timeout_s: Annotated[float, typer.Option("--timeout", min=1, help="Time limit for each TLC, in seconds.")] = 900.0,
    since_ms: Annotated[int | None, typer.Option(help="Replay only keys with an event from this time_ms on.")] = None,
) -> None:
    """Judge a run: does the spec allow what really happened, and were the answers to clients correct?

    With --cluster, the partitions of a big trace go to a Dask cluster: `dask
    scheduler`, and `dask worker ADDRESS` on each machine, all with this same
    Amberio and `distributed` installed. Each thread of a worker runs one JVM, of
    a gigabyte or more. If a worker dies, another one repeats its work; the
    verdict is the same.

    \b
    Example: checker verify runs/latest
             checker verify runs/big --cluster tcp://10.0.0.5:8786
    """
    console = Terminal(stderr=as_json)
    options = Options(manifest, tlc_jar, jvms, timeout_s, seed_order, cluster, tuple(libraries or ()), since_ms)
    with Progress("verify") as progress:
        verdict = verify(run, options, progress.notify)
    exit_code = verdict.exit_code
    try:
        _write(verdict, run, out, junit)
    except (CannotCheck, OSError) as error:
        echo(f"could not write the reports: {error}", err=True)
        exit_code = exit_code or 2
    if as_json:
        echo_json(verdict)
    else:
        _summarize(console, verdict)
    raise typer.Exit(exit_code)


def _write(verdict: Verdict, run: Path, out: Path | None, junit: Path | None) -> None:
    folder = out or run
    if out is not None:
        folder.mkdir(parents=True, exist_ok=True)
    if folder.is_dir():
        replace_file(folder / "verdict.json", msgspec.json.format(msgspec.json.encode(verdict), indent=1))
        write_report(verdict, run, folder / "report.html")
    if junit is not None:
        junit.parent.mkdir(parents=True, exist_ok=True)
        junit.write_bytes(junit_xml(verdict))


def junit_xml(verdict: Verdict) -> bytes:
    """One test case each for the replay, the histories and the run; a failure's text lists the refusals or faults."""
    run = printable(verdict.run)  # XML has no way to write most control characters
    suite = ElementTree.Element("testsuite", name=f"checker verify {run}", tests="3")
    suite.set("time", str(verdict.stages.get("total", 0.0)))
    parts = {
        "replay": [refusal.text for refusal in verdict.refused],
        "history": [f"{fault.key}: {fault.rule}: {fault.text}" for fault in verdict.history],
        "run": verdict.problems,
    }
    for name, lines in parts.items():
        case = ElementTree.SubElement(suite, "testcase", classname=f"{verdict.spec}.{run}", name=name)
        if lines:
            failure = ElementTree.SubElement(case, "failure", message=f"{len(lines)} refused")
            failure.text = printable("\n\n".join(lines))
        elif verdict.reasons:
            error = ElementTree.SubElement(case, "error", message="could not check")
            error.text = printable("\n".join(verdict.reasons))
    ElementTree.SubElement(suite, "system-out").text = printable("\n".join(verdict.scope.lines()))
    suite.set("failures", str(sum(bool(lines) for lines in parts.values())))
    suite.set("errors", str(sum(not lines and bool(verdict.reasons) for lines in parts.values())))
    text: bytes = ElementTree.tostring(suite, encoding="utf-8", xml_declaration=True)
    return text


def _summarize(console: Console, verdict: Verdict) -> None:
    for refusal in verdict.refused[:LISTED_MAX]:
        console.print(refusal.text + "\n", markup=False)
    for fault in verdict.history[:LISTED_MAX]:
        console.print(f"{fault.key}: {fault.rule}: {fault.text}\n", markup=False)
    for problem in verdict.problems[:LISTED_MAX]:
        console.print(f"problem: {problem}", markup=False)
    if len(verdict.refused) > LISTED_MAX or len(verdict.history) > LISTED_MAX:
        console.print(f"(and more: the first {LISTED_MAX} of each are listed here, verdict.json has all)\n")
    for reason in verdict.reasons:
        console.print(f"could not check: {reason}", markup=False)
    for note in verdict.notes:
        console.print(f"note: {note}", markup=False)
    if verdict.coverage:
        console.print(_coverage(verdict))
    if verdict.expected_states:
        _print_counts(console, verdict)
    for line in verdict.scope.lines():
        console.print(line, markup=False)
    counts = f"{len(verdict.refused)} traces refused, {len(verdict.history)} faults in the clients' histories"
    counts += f", {len(verdict.problems)} problems of the run itself"
    results = {
        "accepted": f"accepted: {verdict.scope.claim(verdict.spec)}",
        "refused": f"REFUSED: {counts}",
        "unchecked": "COULD NOT CHECK",
    }
    style = {"accepted": "green", "refused": "red", "unchecked": "yellow"}
    console.print(f"{verdict.run}: {results[verdict.status]}", style=style[verdict.status], markup=False)


def _print_counts(console: Console, verdict: Verdict) -> None:
    seconds = "  ".join(f"{name} {seconds:.1f}" for name, seconds in verdict.stages.items())
    canary = {True: "refused", False: "NOT REFUSED", None: "not reached"}[verdict.canary]
    console.print(
        f"{verdict.events:,} events in {verdict.traces:,} traces; {verdict.distinct_states:,} distinct states "
        f"{verdict.expectation}; canary {canary}; "
        f"chance of a collision {verdict.collision or 'unknown'}\nseconds: {seconds}",
        markup=False,
    )


def _coverage(verdict: Verdict) -> Table:
    table = Table("action", "accepted", "never taken", box=None, pad_edge=False)
    for action, branches in verdict.coverage.items():
        missing = [branch for branch, count in branches.items() if count == 0 and branch != ALL]
        table.add_row(action, f"{branches[ALL]:,}", "  ".join(missing) if branches[ALL] else "all of it")
    return table
