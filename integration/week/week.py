"""The environment of `make week`, and the operator's actions that several of the steps in story.py share."""

import json
import secrets
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from datetime import timedelta
from pathlib import Path
from typing import Any

import yaml
from botocore.credentials import Credentials

from integration.support.cluster import boto_client, wait_until
from integration.support.manual import commands
from integration.support.other_stores import minio
from integration.week import network
from integration.week.clients import Access, Client
from integration.week.monitoring import SCRAPE_S, Prometheus
from integration.week.network import PEER_PORT, PLAIN_PORT, TLS_PORT
from integration.week.site import Machine, site
from integration.week.terminal import Terminal
from tracegen.core import certificates

CLOUD_BUCKET = "acme"
CLOUD_KEY = {"AWS_ACCESS_KEY_ID": "cloud", "AWS_SECRET_ACCESS_KEY": "the-clouds-secret"}
UPLINK_PORT = 9000
DISKS = ("disk1", "disk2")
ALERT_S = 240
ACCELERATED = {
    "healing": {"parts_every_s": 30, "parts_grace_s": 30, "tombstones_every_s": 30, "tombstone_grace_s": 60},
    "archive": {"request_lifetime_s": 30},
    "recovery": {"verify_every_s": 120},
    "limits": {"lame_duck_s": 3},
}
"""The settings that shorten the nodes' timers to fit a one-hour test. By default, garbage is kept for a day."""


@dataclass
class Alert:
    """An alert that an incident has raised, with how long it took to fire and to clear.

    `fired_after_s` counts from the start of the incident. `cleared_after_s` counts from the start of the remedy, and is
    None until the alert has cleared.
    """

    name: str
    fired_after_s: float
    cleared_after_s: float | None = None


@dataclass
class Runbook:
    """The section of the manual that a firing alert links to, with shell variables taken from the alert's labels."""

    terminal: Terminal
    url: str
    variables: dict[str, str]

    def check(self, **variables: str) -> str:
        """Run the runbook's diagnostic commands, and return their output. Exit code 1, a problem found, is allowed."""
        return self.terminal.follow(self.url, "**Check**", (0, 1), **self.variables, **variables)

    def follow(self, words: str, **variables: str) -> str:
        """Run the commands of the runbook's paragraph that begins with `words` in bold, and return their output."""
        return self.terminal.follow(self.url, f"**{words}**", **self.variables, **variables)

    def until_over(self, **variables: str) -> None:
        """Repeat each command under the runbook's "It is over when" until that command succeeds."""
        for line in commands(self.url, "**It is over when**"):
            self.terminal.until(line, **self.variables, **variables)


@dataclass
class Secrets:
    """The cluster secret and the master encryption keys, which the operator keeps outside the site."""

    auth: dict[str, str] = field(default_factory=lambda: {"cluster_secret": secrets.token_urlsafe()})
    master_keys: list[str] = field(default_factory=lambda: [secrets.token_urlsafe()])


class Week:
    """The environment of `make week`: a site, a cloud store, proxies, Prometheus and the operator's terminal.

    Args:
        home: The directory under which all files are created.
        wheels: The wheel to test under the key "current", and optionally the wheel to upgrade from under "previous".
        minutes: The intended duration of the test.
        ending: The stack on which the cleanup of all processes and mounts is registered.
    """

    def __init__(self, home: Path, wheels: dict[str, Path], minutes: float, ending: ExitStack) -> None:
        self.end_s = time.monotonic() + minutes * 60
        self.home = home
        self.site = ending.enter_context(site(home / "site"))
        self.releases = {name: self.site.release(wheel, name) for name, wheel in wheels.items()}
        self.release = self.releases.get("previous", self.releases["current"])
        gateway = self.site.gateway

        cloud_port = ending.enter_context(minio(home / "cloud", *CLOUD_KEY.values()))
        cloud = boto_client("s3", f"http://127.0.0.1:{cloud_port}", Credentials(*CLOUD_KEY.values()))
        cloud.create_bucket(Bucket=CLOUD_BUCKET)
        self.cloud_url = f"http://{gateway}:{UPLINK_PORT}"
        self.uplink = ending.enter_context(closing(network.uplink(home, gateway, UPLINK_PORT, cloud_port)))
        self.url = f"https://{gateway}:{TLS_PORT}"
        ending.enter_context(closing(network.load_balancer(home, gateway, TLS_PORT, self.site.addresses)))

        self.workstation = self.site.machine("workstation", self.release)
        self.terminal = Terminal(self.site, self.workstation, home / "transcript")
        self.trusted = self.workstation.home / "trusted.pem"
        self.terminal.variables |= {
            "AMBERIO_ENDPOINT": self.url,
            "AWS_CA_BUNDLE": "/machine/trusted.pem",
            "CURL_CA_BUNDLE": str(self.trusted),
        }
        self.secrets = Secrets()
        self.nodes: dict[str, Machine] = {}
        self.listed: list[dict[str, Any]] = []
        """The entries of `initial_cluster.nodes`."""
        self.clients: list[Client] = []
        ending.callback(self._stop_clients)
        self.authorities: list[dict[str, certificates.Authority]] = []
        """The trusted certificate authorities, in pairs keyed by "tls" and "peer_tls". The last pair signs."""
        self.add_authorities()
        self.use_root_key(new_root_key())
        self.prometheus = Prometheus(home / "prometheus", self.workstation.home / "token", self.trusted)
        ending.callback(self.prometheus.close)
        self.alerts: list[Alert] = []

    # -- machines

    def add_node(self, name: str, **entry: object) -> Machine:
        """Set up and return a machine with the release, two disks and certificates, without starting its node.

        The next `configure` lists the node, with `entry` added to its item in `initial_cluster.nodes`.
        """
        self.nodes[name] = machine = self.site.machine(name, self.release)
        ports = {"bind_addr": PLAIN_PORT, "tls_bind_addr": TLS_PORT, "peer_bind_addr": PEER_PORT}
        addresses = {key: f"{machine.address}:{port}" for key, port in ports.items()}
        disks = [{"path": machine.mount(disk)} for disk in DISKS]
        self.listed.append({"node_id": name, **addresses, "disks": disks, **entry})
        self.issue_certificates(machine)
        return machine

    def configure(self, *machines: Machine) -> None:
        """Write the current configuration file on the given machines, or on the machines of all nodes by default."""
        configuration = ACCELERATED | {
            "initial_cluster": {"nodes": self.listed},
            "auth": self.secrets.auth,
            "encryption": {"keys": [{"secret": each} for each in self.secrets.master_keys], "rotation_grace_s": 10},
            "s3": {"credentials_file": "keys.yaml"},
            "tls": {"certificate_file": "tls.pem", "key_file": "tls.key"},
            "peer_tls": {"certificate_file": "peer_tls.pem", "key_file": "peer_tls.key", "ca_file": "peers.pem"},
        }
        for machine in machines or self.nodes.values():
            machine.write("config.yaml", yaml.safe_dump(configuration))

    def ssh(self, machine: Machine, line: str) -> str:
        return self.terminal.run(f"ssh {machine.address} {line}")

    def until_healthy(self) -> None:
        """Wait until the cluster is healthy and Prometheus has successfully scraped every node."""
        self.terminal.until("amberio cluster status")
        self.prometheus.watch({name: machine.address for name, machine in self.nodes.items()})
        wait_until(lambda: self.prometheus.up() == self.nodes.keys(), "Prometheus does not see all nodes", every_s=1)

    # -- keys and certificates

    def write_root_keys(self, *keys: dict[str, object]) -> None:
        for machine in self.nodes.values():
            machine.write("keys.yaml", yaml.safe_dump({"keys": list(keys)}))

    def use_root_key(self, key: dict[str, Any]) -> None:
        """Make the operator's terminal and Prometheus authenticate with a root key from `new_root_key`."""
        self.root_key = key
        self.terminal.variables |= {"AWS_ACCESS_KEY_ID": key["access_key_id"], "AWS_SECRET_ACCESS_KEY": key["secret"]}
        self.workstation.write("token", key["token"])

    def give_new_key(self, client: Client) -> None:
        """Create a key for the client's user, and have the client use it."""
        key = json.loads(self.terminal.run(f"amberio iam keys create {client.user} --json"))
        client.use(Access(self.url, self.trusted, Credentials(key["AccessKeyId"], key["SecretAccessKey"])))

    def add_authorities(self) -> None:
        """Create the certificate authorities that sign from now on, and distribute them to clients and nodes."""
        names = {section: f"{section}-{secrets.token_hex(2)}" for section in ("tls", "peer_tls")}
        self.authorities.append({section: certificates.authority(self.home, name) for section, name in names.items()})
        self.distribute_authorities()

    def distribute_authorities(self) -> None:
        self.workstation.write(self.trusted.name, self._bundle("tls"))
        for client in self.clients:
            client.use(client.access)
        for machine in self.nodes.values():
            machine.write("peers.pem", self._bundle("peer_tls"))

    def issue_certificates(self, machine: Machine, days: int = 90) -> None:
        """Replace a machine's certificates. They are also valid for the load balancer's address."""
        machine.write("peers.pem", self._bundle("peer_tls"))
        for section, authority in self.authorities[-1].items():
            certificates.signed(machine.home, section, authority, (machine.address, self.site.gateway), timedelta(days))

    def _bundle(self, section: str) -> str:
        return "".join(each[section].certificate_file.read_text() for each in self.authorities)

    # -- incidents

    @contextmanager
    def incident(self, *alerts: str) -> Iterator["Incident"]:
        """Yield an `Incident`, and assert that the named alerts fire during the `with` block and clear afterwards.

        None of the alerts may be firing beforehand. The block must cause the fault, wait for the alerts by calling
        `Incident.runbook`, and repair the fault.
        """
        assert not [name for name in alerts if self.prometheus.firing(name)], "an alert fires before its incident"
        yield (incident := Incident(self, alerts))
        assert incident.raised, "the story has not waited for the alerts"
        for alert in incident.raised:
            wait_until(
                lambda alert=alert: not self.prometheus.firing(alert.name),
                f"{alert.name} does not clear",
                timeout_s=ALERT_S,
                every_s=SCRAPE_S / 4,
            )
            alert.cleared_after_s = time.monotonic() - incident.noticed_s

    def _stop_clients(self) -> None:
        for client in self.clients:
            client.kill()


class Incident:
    """A deliberate failure in progress, with the alerts that it must raise. `Week.incident` creates it."""

    def __init__(self, week: Week, alerts: tuple[str, ...]) -> None:
        self._week, self._alerts = week, alerts
        self.began_s = self.noticed_s = time.monotonic()
        self.raised: list[Alert] = []

    def runbook(self, node: Machine | None = None) -> Runbook:
        """Wait until all of the incident's alerts fire, for `node` if it is given, and return the first's runbook."""
        prometheus, fired = self._week.prometheus, {}

        def all_fire() -> bool:
            for name in (name for name in self._alerts if name not in fired):
                if found := [each for each in prometheus.firing(name) if node is None or each["node"] == node.name]:
                    fired[name] = found[0]
                    self.raised.append(Alert(name, time.monotonic() - self.began_s))
            return len(fired) == len(self._alerts)

        try:
            wait_until(all_fire, f"not all of {self._alerts} fire", timeout_s=ALERT_S, every_s=SCRAPE_S / 4)
        finally:
            self._week.alerts += self.raised
        self.noticed_s, labels = time.monotonic(), fired[self._alerts[0]]
        variables = {name.upper(): labels[name] for name in ("node", "disk") if name in labels}
        variables["HOST"] = labels.get("instance", "").partition(":")[0]
        return Runbook(self._week.terminal, labels["runbook_url"], variables)


def new_root_key() -> dict[str, Any]:
    """Return a credentials file entry for a root key with a new random id, secret and bearer token."""
    key = {"access_key_id": f"AKIA{secrets.token_hex(6).upper()}", "secret": secrets.token_urlsafe()}
    return key | {"name": "operator", "root": True, "token": secrets.token_urlsafe()}
