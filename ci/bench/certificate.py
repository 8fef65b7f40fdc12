"""How long `tracegen s3` takes for 20,000 requests to one Amberio node: from its start to its reports, with TLC."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

import msgspec

from checker.report.summary import result
from checker.verdict import Verdict
from ci.bench import cluster

ACCESS_KEY, SECRET = "AKIABENCHMARK", "benchmark-secret"


def main() -> None:
    """Print seconds by the clock, and seconds of CPU of the command and of the store."""
    with tempfile.TemporaryDirectory() as directory:
        keys = Path(directory) / "keys.yaml"
        keys.write_text(f"keys: [{{access_key_id: {ACCESS_KEY}, secret: {SECRET}}}]\n")
        keys.chmod(0o600)
        with cluster.amberio(1, Path(directory), more=f's3: {{credentials_file: "{keys}"}}\n') as store:
            _measure(store, directory)


def _measure(store: cluster.Target, runs: str) -> None:
    options = ["--endpoint", store.base.partition("/_/")[0], "--keys", f"{ACCESS_KEY}:{SECRET}", "--runs", runs]
    before, store_s = os.times(), store.cpu_s()
    done = subprocess.run([sys.executable, "-m", "tracegen", "s3", "--json", *options], stdout=subprocess.PIPE)
    after, certificate = os.times(), msgspec.json.decode(done.stdout, type=Verdict)
    requests = certificate.about["requests"]
    cpu_s = after.children_user + after.children_system - before.children_user - before.children_system
    print(f"{requests} requests in {after.elapsed - before.elapsed:.0f} s, load {os.getloadavg()[0]:.1f}")
    print(f"CPU: {cpu_s:.0f} s for the command and TLC, {store.cpu_s() - store_s:.0f} s for the store")
    print("not held:", ", ".join(each.name for each in certificate.checks if each.status != "accepted"))
    print("TLC:", result(certificate.check("tlc-replay")))
