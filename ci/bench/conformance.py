"""A benchmark of a whole `tracegen s3` run, including TLC and the reports, with 20,000 requests to one node."""

import os
import subprocess
import sys

import msgspec

from checker.report.summary import result
from checker.verdict import Verdict
from integration.support import presets
from integration.support.cluster import Nodes, temporary

ACCESS_KEY, SECRET = "AKIAALICE", presets.KEYS["AKIAALICE"]


def main() -> None:
    """Run `tracegen s3` against one node, and print the elapsed time and the CPU time of the command and the node."""
    with temporary(1, preset=presets.S3) as nodes:
        _measure(nodes, str(nodes.root))


def _measure(store: Nodes, runs: str) -> None:
    options = ["--endpoint", store.url(), "--keys", f"{ACCESS_KEY}:{SECRET}", "--runs", runs, "--operations", "20000"]
    before, store_s = os.times(), store.cpu_s()
    done = subprocess.run([sys.executable, "-m", "tracegen", "s3", "--json", *options], stdout=subprocess.PIPE)
    after, verdict = os.times(), msgspec.json.decode(done.stdout, type=Verdict)
    requests = verdict.about["requests"]
    cpu_s = after.children_user + after.children_system - before.children_user - before.children_system
    print(f"{requests} requests in {after.elapsed - before.elapsed:.0f} s, load {os.getloadavg()[0]:.1f}")
    print(f"CPU: {cpu_s:.0f} s for the command and TLC, {store.cpu_s() - store_s:.0f} s for the store")
    print("not held:", ", ".join(each.name for each in verdict.checks if each.status != "accepted"))
    print("TLC:", result(verdict.check("tlc-replay")))
