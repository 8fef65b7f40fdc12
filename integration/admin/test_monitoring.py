"""The dashboards and alerts in examples/deploy/monitoring work, on Debian's Prometheus and promtool."""

import json
import math
import re
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest
import yaml

from checker.tests.access import verdict_with
from integration.support.cluster import running
from integration.support.logged import Logged
from integration.support.packages import ROOT, need
from integration.support.tls import certificate
from integration.support.watched import watched
from tracegen.backends.spawning import free_ports
from tracegen.search.metrics import SearchMetrics
from tracegen.search.strategy import Outcome

pytestmark = pytest.mark.deep

MONITORING = ROOT / "examples/deploy/monitoring"
RULES = [
    rule for group in yaml.safe_load((MONITORING / "alerts.yaml").read_bytes())["groups"] for rule in group["rules"]
]
TIMEOUT_S = 90.0


@contextmanager
def prometheus(directory: Path, jobs: Mapping[str, Sequence[int]]) -> Iterator[str]:
    """Start a Prometheus, and yield its URL. `jobs` maps each job's name to the local ports to scrape."""
    scraped = [
        {"job_name": job, "metrics_path": "/_metrics", "static_configs": [{"targets": [f"127.0.0.1:{p}" for p in at]}]}
        for job, at in jobs.items()
    ]
    (directory / "prometheus.yml").write_text(
        json.dumps({"global": {"scrape_interval": "1s"}, "scrape_configs": scraped})
    )
    address = f"127.0.0.1:{free_ports(1)[0]}"
    options = ("--config.file=prometheus.yml", "--storage.tsdb.path=series", f"--web.listen-address={address}")
    with subprocess.Popen(["prometheus", "--log.level=warn", *options], cwd=directory) as process:
        try:
            yield f"http://{address}"
        finally:
            process.kill()


def has_data(url: str, query: str) -> bool:
    """Return whether a query yields a finite number. The result is false while Prometheus starts."""
    try:
        with urlopen(f"{url}/api/v1/query?{urlencode({'query': query})}", timeout=TIMEOUT_S) as response:
            return any(math.isfinite(float(each["value"][1])) for each in json.load(response)["data"]["result"])
    except HTTPError as error:
        assert error.code == 503, (query, error.read())
    except OSError:
        pass
    return False


def queries_of(file: Path) -> Iterator[str]:
    """Yield the queries of a dashboard's variables and panels, as Grafana would send them."""
    dashboard, job = json.loads(file.read_bytes()), "search" if file.stem == "harness" else "amberio"
    variables = [each["query"] for each in dashboard["templating"]["list"] if each["type"] == "query"]
    targets = [target["expr"] for panel in dashboard["panels"] for target in panel["targets"]]
    for query in (*(re.sub(r"label_values\((.*), \w+\)", r"\1", each) for each in variables), *targets):
        yield query.replace("$job", job).replace("$instance", ".*").replace("$__rate_interval", "2m")


def test_every_query_of_a_dashboard_and_every_metric_of_an_alert_has_data(tmp_path: Path) -> None:
    need("prometheus")
    empty = {query for file in MONITORING.glob("dashboards/*.json") for query in queries_of(file)}
    empty |= {name for rule in RULES for name in re.findall(r"\b(?:amberio|process|tracegen)_\w+", rule["expr"])}
    assert len(empty) > 90
    nodes, search, (port,) = watched(tmp_path), SearchMetrics(), free_ports(1)
    more = {"monitoring": {"anonymous": ["healthz", "metrics"]}, "tls": certificate(tmp_path, "own")}
    logged = Logged(tmp_path / "logged", 1, more=more, listeners=("tls",))
    logged.root.mkdir()
    jobs = {"amberio": [*nodes.ports.values(), *logged.ports.values()], "search": [port]}
    nodes.allow_rules()
    with prometheus(tmp_path, jobs) as url, running(nodes), running(logged), search.served(f"127.0.0.1:{port}"):
        logged.client().create_bucket(Bucket="logged")
        nodes.attach_a_cache()
        nodes.set_rules()
        end_s = time.monotonic() + TIMEOUT_S
        while empty and time.monotonic() < end_s:
            nodes.work()
            nodes.upload_in_parts("source")
            nodes.authenticate()
            nodes.use_the_cache()
            nodes.use_a_volume()
            nodes.use_tables()
            logged.client().put_object(Bucket="logged", Key="key", Body=b"body")
            search.count(Outcome("quiet-1", verdict_with("accepted")), 4.0)
            time.sleep(1)
            empty = {query for query in empty if not has_data(url, query)}
    assert empty == set()


def test_each_alert_fires_for_its_fault_and_not_before() -> None:
    need("promtool=prometheus")
    cases = MONITORING / "alerts-test.yaml"
    assert set(re.findall(r'alertname="(\w+)"', cases.read_text())) == {rule["alert"] for rule in RULES}
    for arguments in (("check", "config", ROOT / "examples/deploy/compose/prometheus.yaml"), ("test", "rules", cases)):
        done = subprocess.run(["promtool", *arguments], capture_output=True, text=True, timeout=TIMEOUT_S)
        assert done.returncode == 0, done.stdout + done.stderr
