"""Compares the search for an order with a replay in a known order, on the same log of five nodes.

`python -m ci.bench.checking.orders` prints a table. A primary writes, four followers copy, and the primary commits what
a majority has. Steps are 1 ms apart on average, and each node's clock is off by up to the stated uncertainty.
"""

import random
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec
import typer

from ci.bench.checking.checker import measure

NODES: Final = ("p", "a", "b", "c", "d")
SPEC: Final = r"""---- MODULE Copy ----
EXTENDS Naturals, FiniteSets
CONSTANT Node
VARIABLES len, commit
Init == len = [n \in Node |-> 0] /\ commit = 0
Write == len' = [len EXCEPT !["p"] = @ + 1] /\ UNCHANGED commit
Fetch(n) == len[n] < len["p"] /\ len' = [len EXCEPT ![n] = @ + 1] /\ UNCHANGED commit
Commit ==
    /\ 2 * Cardinality({n \in Node : len[n] > commit}) > Cardinality(Node)
    /\ commit' = commit + 1 /\ UNCHANGED len
Next == Write \/ Commit \/ \E n \in Node : Fetch(n)
Safe == commit <= len["p"]
====
"""
MANIFEST: Final = """name = "Copy"
canary = [{ event = "Write", field = "k" }]
log = { node = "node" }
fields = { k = "int" }
spec = { module = "Copy", constants = { Node = "TraceNodes" }, invariants = ["Safe"] }
event.Write.action = ["Write", "len'[e.node] = e.k"]
event.Fetch.action = ["Fetch(e.node)", "len'[e.node] = e.k"]
event.Commit.action = ["Commit", "commit' = e.k"]
[order]
"""


def events(count: int, skew_us: int) -> Iterator[dict[str, Any]]:
    """Yield the lines of a correct run. `seq` has the true order, and `us` the time by the node's clock."""
    rng = random.Random(1)
    offsets = dict(zip(NODES, (skew_us, -skew_us, skew_us // 2, -skew_us // 2, 0), strict=True))
    lengths, commit, now_us = dict.fromkeys(NODES, 0), 0, 10**6
    for seq in range(count):
        steps = [("Fetch", node) for node in NODES if lengths[node] < lengths["p"]]
        steps += [("Commit", "p")] * (sorted(lengths.values())[2] > commit)
        steps += [("Write", "p")] * (lengths["p"] < min(lengths.values()) + 3)
        event, node = rng.choice(steps)
        commit += event == "Commit"
        lengths[node] += event != "Commit"
        now_us += 1 + int(rng.expovariate(1 / 1000))
        k = commit if event == "Commit" else lengths[node]
        yield {"node": node, "event": event, "k": k, "seq": seq, "us": now_us + offsets[node]}


def main(count: Annotated[int, typer.Option("--events", help="The length of the log.")] = 100_000) -> None:
    """Time `checker verify` on one run in its true order, and with three uncertainties."""
    print(f"{'order':22}{'seconds':>9}{'ratio':>7}{'CPU s':>8}{'ratio':>7}{'states':>11}  verdict")
    with tempfile.TemporaryDirectory(prefix="bench-") as scratch:
        folder, known = Path(scratch), None
        (folder / "Copy.tla").write_text(SPEC)
        for skew_ms in (0, 1, 2, 5):
            order = f'by = "clock"\nfield = "us"\nuncertainty = {1000 * skew_ms}'
            (folder / "copy.toml").write_text(MANIFEST + (order if skew_ms else 'by = "field"\nfield = "seq"'))
            (folder / "run.ndjson").write_bytes(msgspec.json.Encoder().encode_lines(events(count, 1000 * skew_ms)))
            found = measure(folder / "run.ndjson", ["--manifest", str(folder / "copy.toml")])
            known, name = known or found, f"uncertain by {skew_ms} ms" if skew_ms else "known"
            print(
                f"{name:22}{found.seconds:9.1f}{found.seconds / known.seconds:7.2f}{found.cpu_s:8.1f}"
                f"{found.cpu_s / known.cpu_s:7.2f}{found.verdict.replay.distinct_states:11,}  {found.verdict.status}; "
                f"{found.verdict.stages}",
                flush=True,
            )


if __name__ == "__main__":
    typer.run(main)
