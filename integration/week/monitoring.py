"""Debian's Prometheus, with the alert rules of examples/deploy/monitoring.

The week's time runs faster, so each `for` and each range of a rule is divided by SPEEDUP, and a scrape that would come
every minute comes every two seconds. Thresholds stay as they are.
"""

import json
import re
import subprocess
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import urllib3

from integration.support.cluster import wait_until
from integration.support.manual import ALERTS
from integration.week.network import TLS_PORT
from tracegen.backends.spawning import free_ports

SPEEDUP = 30
SCRAPE_S = 60 // SPEEDUP
_DURATION = re.compile(r"(?<=for: )\d+[mh]\b|(?<=\[)\d+[mh](?=\])")


def accelerated(rules: str) -> str:
    """Return the text of Prometheus alert rules with each `for` duration and each range divided by `SPEEDUP`."""
    return _DURATION.sub(lambda it: f"{int(it[0][:-1]) * {'m': 60, 'h': 3600}[it[0][-1]] // SPEEDUP}s", rules)


class Prometheus:
    """A running Prometheus server that scrapes the nodes over TLS, and evaluates the example alert rules.

    `token` is a file with the bearer token, and `trusted` is a file of CA certificates. Changes to both take effect
    without a restart.
    """

    def __init__(self, home: Path, token: Path, trusted: Path) -> None:
        self._targets = home / "targets.json"
        home.mkdir()
        self.watch({})
        job = {
            "job_name": "amberio",
            "scheme": "https",
            "metrics_path": "/_metrics",
            "authorization": {"credentials_file": str(token)},
            "tls_config": {"ca_file": str(trusted)},
            "file_sd_configs": [{"files": [str(self._targets)]}],
        }
        intervals = dict.fromkeys(("scrape_interval", "evaluation_interval"), f"{SCRAPE_S}s")
        (home / "alerts.yaml").write_text(accelerated(ALERTS.read_text()))
        (home / "prometheus.yml").write_text(
            json.dumps({"global": intervals, "rule_files": ["alerts.yaml"], "scrape_configs": [job]})
        )
        self._address = f"127.0.0.1:{free_ports(1)[0]}"
        options = (
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=series",
            f"--web.listen-address={self._address}",
        )
        with (home / "log").open("wb") as log:
            self._process = subprocess.Popen(["prometheus", *options], cwd=home, stderr=log, process_group=0)
        wait_until(lambda: "Server is ready" in (home / "log").read_text(), "Prometheus does not start")

    def close(self) -> None:
        self._process.kill()
        self._process.wait()

    def watch(self, nodes: Mapping[str, str]) -> None:
        """Replace the scrape targets with `nodes`, which maps node ids to IP addresses."""
        groups = [{"targets": [f"{at}:{TLS_PORT}"], "labels": {"node": node}} for node, at in nodes.items()]
        self._targets.write_text(json.dumps(groups))

    def up(self) -> set[str]:
        """Return the ids of the nodes whose last scrape succeeded."""
        return {each["labels"]["node"] for each in self._get("targets")["activeTargets"] if each["health"] == "up"}

    def firing(self, alert: str) -> list[dict[str, str]]:
        """Return one dict of labels and annotations for each instance of an alert that is firing now."""
        found = (each for each in self._get("alerts")["alerts"] if each["state"] == "firing")
        return [each["labels"] | each["annotations"] for each in found if each["labels"]["alertname"] == alert]

    def fired(self, since_s: float) -> list[str]:
        """Return the sorted names of the alerts that have fired since the Unix time `since_s`."""
        return sorted(self.history('count by (alertname) (ALERTS{alertstate="firing"})', since_s, "alertname"))

    def history(self, query: str, since_s: float, label: str = "node") -> dict[str, list[float]]:
        """Return the samples of a PromQL query since the Unix time `since_s`, keyed by the value of `label`."""
        now_s = time.time()
        step_s = max(SCRAPE_S, (now_s - since_s) / 10_000)  # Prometheus returns at most 11,000
        found = self._get("query_range", query=query, start=since_s, end=now_s, step=step_s)["result"]
        return {each["metric"][label]: [float(value) for _, value in each["values"]] for each in found}

    def _get(self, path: str, **fields: object) -> Any:
        response = urllib3.request("GET", f"http://{self._address}/api/v1/{path}", fields=fields, timeout=30)
        assert response.status == 200, response.data
        return response.json()["data"]
