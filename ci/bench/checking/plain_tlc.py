"""A benchmark of `checker verify --trace-module` against plain TLC, with the same jar, Java, module and log.

`python -m ci.bench.checking.plain_tlc` prints a table, for the TLC that `checker tlc status` names. Each figure is the
least of some alternating runs, in processor seconds of the whole command. The checker's caches are filled first.
Plain TLC runs as its manual says. A release without the module Json gets the log as a literal, and no POSTCONDITION.
"""

import json
import os
import random
import resource
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Annotated, Final

import typer

from checker.tla import tlc
from checker.tla.java_isolation import isolation_options, java_environment
from checker.tla.libraries import write_modules
from checker.tla.literals import literal

LOG: Final = "log.ndjson"
MODULES: Final = {
    "Stock": r"""---- MODULE Stock ----
EXTENDS Integers
VARIABLE stock
Item == {"a", "b", "c"}
Init == stock = [item \in Item |-> 0]
Deliver(item, n) == stock' = [stock EXCEPT ![item] = @ + n]
Sell(item, n) == stock[item] >= n /\ stock' = [stock EXCEPT ![item] = @ - n]
Next == \E item \in Item, n \in 1..5 : Deliver(item, n) \/ Sell(item, n)
NotOversold == \A item \in Item : stock[item] >= 0
====
""",
    "Trace": r"""---- MODULE Trace ----
EXTENDS Stock, Json, Sequences, TLC
VARIABLE l
Log == ndJsonDeserialize("log.ndjson")
line == Log[l]
Logged(name) == l <= Len(Log) /\ line.event = name /\ l' = l + 1
Leaves == stock'[line.item] = line.left
TraceNext == \/ Logged("Deliver") /\ Deliver(line.item, line.count) /\ Leaves
             \/ Logged("Sell") /\ Sell(line.item, line.count) /\ Leaves
TraceSpec == Init /\ l = 1 /\ [][TraceNext]_<<stock, l>>
Consumed == TLCGet("stats").diameter = Len(Log) + 1
====
""",
}
CONFIG: Final = "SPECIFICATION TraceSpec\nINVARIANT NotOversold\n"
POSTCONDITION: Final = "POSTCONDITION Consumed\n"
WRONG_FROM_END: Final = 10


def events(count: int, wrong_at: int) -> Iterator[dict[str, object]]:
    """Yield the events of a valid log, apart from the one at the position `wrong_at`, which may be 0."""
    rng, stock = random.Random(1), dict.fromkeys("abc", 0)
    for at in range(1, count + 1):
        item, size = rng.choice("abc"), rng.randint(1, 5)
        sells = stock[item] >= size and rng.random() < 0.5
        stock[item] += -size if sells else size
        left = stock[item] + (at == wrong_at)
        yield {"event": "Sell" if sells else "Deliver", "item": item, "count": size, "left": left}


def measure(tool: tlc.Tool, count: int, wrong_at: int, repeat: int) -> tuple[float, float]:
    """Return the processor seconds of the checker and of plain TLC. Raises RuntimeError for a wrong result."""
    with tempfile.TemporaryDirectory() as scratch:
        ours, plain = (write_modules(MODULES, Path(scratch, name)) for name in ("ours", "plain"))
        records, has_json = list(events(count, wrong_at)), "Json" not in tool.features.missing_modules
        for folder in (ours, plain):
            (folder / "Trace.cfg").write_text(CONFIG + (POSTCONDITION if has_json or folder == ours else ""))
            (folder / LOG).write_text("".join(json.dumps(each) + "\n" for each in records))
        if not has_json:
            items = ",\n".join(map(literal, records))
            write_modules({"Json": f"---- MODULE Json ----\nndJsonDeserialize(file) == <<{items}>>\n====\n"}, plain)
        (ours / "first.ndjson").write_text(json.dumps(records[0]))
        verify = [sys.executable, "-m", "checker", "verify", "--trace-module", "Trace.tla"]
        _cpu_s([*verify, "first.ndjson"], ours, "ACCEPTED")
        jars = os.pathsep.join(str(each) for each in (tool.jar, tool.community) if each)
        java = [str(tool.java), "-XX:+UseParallelGC", *isolation_options(plain), "-cp", jars]
        directly = [*java, "tlc2.TLC", "-deadlock", *tool.features.options, "-metadir", "states", "Trace"]
        runs = [
            (
                _cpu_s([*verify, LOG], ours, f"event {wrong_at} of {count}" if wrong_at else "ACCEPTED"),
                _cpu_s(directly, plain, f" {wrong_at or count + 1} distinct states found"),
            )
            for _ in range(repeat)
        ]
    return min(own for own, _ in runs), min(other for _, other in runs)


def _cpu_s(command: Sequence[str], folder: Path, expected: str) -> float:
    before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    ended = subprocess.run(command, cwd=folder, env=java_environment(), capture_output=True, text=True)
    if expected not in ended.stdout:
        raise RuntimeError(f"{' '.join(command)} did not print {expected!r}:\n{ended.stdout}{ended.stderr}")
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before


def main(
    sizes: Annotated[list[int] | None, typer.Option("--events", min=20, help="Only this size (repeatable).")] = None,
    repeat: Annotated[int, typer.Option(min=1, help="Take the fastest of so many runs.")] = 3,
) -> None:
    """Compare the checker with plain TLC on accepted and refused logs."""
    tool = tlc.locate()
    print(f"TLC {tool.release.version}\n{'events':>8}  {'log':<8}  {'checker':>8}  {'plain':>8}  {'ratio':>5}")
    for count in sizes or (100, 100_000):
        for name, wrong_at in (("accepted", 0), ("refused", count - WRONG_FROM_END)):
            ours, plain = measure(tool, count, wrong_at, repeat)
            print(f"{count:>8,}  {name:<8}  {ours:>6.2f} s  {plain:>6.2f} s  {ours / plain:>5.2f}", flush=True)


if __name__ == "__main__":
    typer.run(main)
