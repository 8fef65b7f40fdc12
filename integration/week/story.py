"""The steps of `make week`, which are an operator's tasks and incidents. Clients work from the third step on.

The operator has only the wheel, the manual, the `amberio` command and the nodes' files. If the manual has the commands
for a step, they are taken from its page. Restarts come early, so that the weekend reveals any leaks that the incidents
cause. Each step's docstring is printed when the step begins.
"""

import json
import secrets
import shlex
import time
from collections.abc import Callable
from dataclasses import dataclass

from integration.support.cluster import wait_until
from integration.support.manual import commands
from integration.week.clients import Boto3, Rclone, Restic
from integration.week.week import CLOUD_BUCKET, CLOUD_KEY, Week, new_root_key

BUCKETS = {"orders": "write_through", "backups": "write_through", "files": "write_back"}
OUTAGE_S = 20
RECOVERY_S = 180
WEEKEND_MIN_S = 240
LAST_MONDAY_S = 150


@dataclass(frozen=True)
class WeekStep:
    """A task or incident of the operator's week, with the conditions that must hold while it runs."""

    run: Callable[[Week], None]
    may_fail_requests: bool = False
    """Whether clients may see errors during the step without failing the test."""
    is_steady: bool = False
    """Whether resource use must level off during the step, with no alerts after its first third."""
    is_needed: bool = False
    """Whether the step always runs, even if `--only` does not name it."""


STEPS: dict[str, WeekStep] = {}


def step(**properties: bool) -> Callable[[Callable[[Week], None]], None]:
    """Return a decorator that appends a function to `STEPS`, under its name with hyphens for underscores."""

    def add(run: Callable[[Week], None]) -> None:
        STEPS[run.__name__.replace("_", "-")] = WeekStep(run, **properties)

    return add


# -- Monday


@step(is_needed=True)
def install(week: Week) -> None:
    """Install and start a cluster of three machines with two disks each, with TLS for clients and between nodes."""
    for name in ("n1", "n2", "n3"):
        week.add_node(name)
    week.configure()
    week.write_root_keys(week.root_key)
    for machine in week.nodes.values():
        week.ssh(machine, "systemctl start amberio")
    week.until_healthy()


@step(is_needed=True)
def attach_the_cloud(week: Week) -> None:
    """Attach each bucket to a prefix in the cloud, with --allow-unsafe because MinIO ignores a delete's condition."""
    week.workstation.write("origin.env", "".join(f"{name}={value}\n" for name, value in CLOUD_KEY.items()))
    for bucket, mode in BUCKETS.items():
        week.terminal.run(
            f"amberio origin attach {bucket} s3://{CLOUD_BUCKET}/{bucket} --mode {mode} --allow-unsafe "
            f"--origin-endpoint {week.cloud_url} --credentials file:origin.env"
        )


@step(is_needed=True)
def add_users(week: Week) -> None:
    """Create a user for each application, with access to one bucket, and start the applications."""
    for kind, user, bucket in ((Boto3, "shop", "orders"), (Restic, "backup", "backups"), (Rclone, "office", "files")):
        allowed = {
            "Effect": "Allow",
            "Action": "s3:*",
            "Resource": [f"arn:aws:s3:::{bucket}{end}" for end in ("", "/*")],
        }
        week.workstation.write("policy.json", json.dumps({"Version": "2012-10-17", "Statement": [allowed]}))
        week.terminal.run(f"amberio iam policies put {bucket} policy.json")
        week.terminal.run(f"amberio iam users create {user}")
        week.terminal.run(f"amberio iam policies attach {bucket} --user {user}")
        week.clients.append(client := kind(user, bucket, week.home / "clients" / user))
        week.give_new_key(client)
    wait_until(lambda: all(client.operations for client in week.clients), "a client gets nothing done", timeout_s=120)


# -- Tuesday


@step(may_fail_requests=True)
def upgrade(week: Week) -> None:
    """Upgrade the cluster from the previous release, with a stop of all nodes."""
    week.release = week.releases["current"]
    week.workstation.install(week.release)
    stop, start, wait = commands("docs/operate/deploy.md#upgrade-with-a-stop")
    for machine in week.nodes.values():
        week.ssh(machine, stop)
    for machine in week.nodes.values():
        machine.install(week.release)
        week.ssh(machine, start)
    week.terminal.run(wait)


# -- Wednesday


@step()
def rotate_access_keys(week: Week) -> None:
    """Replace the access keys of all users and of the operator, and check that the old keys stop working."""
    for client in week.clients:
        old = client.access.key
        week.give_new_key(client)
        week.terminal.run(f"amberio iam keys delete {old.access_key} {client.user}")
        week.terminal.run(
            "amberio iam whoami", (2,), AWS_ACCESS_KEY_ID=old.access_key, AWS_SECRET_ACCESS_KEY=old.secret_key
        )
    old_root, new_root = week.root_key, new_root_key()
    week.write_root_keys(old_root, new_root)
    week.terminal.run("amberio cluster reload")
    week.use_root_key(new_root)
    week.write_root_keys(new_root)
    week.terminal.run("amberio cluster reload")
    week.terminal.run(
        "amberio iam whoami",
        (2,),
        AWS_ACCESS_KEY_ID=old_root["access_key_id"],
        AWS_SECRET_ACCESS_KEY=old_root["secret"],
    )


@step()
def rotate_certificates(week: Week) -> None:
    """Give a node certificates that expire soon, and on the alert replace all certificates and their authorities."""
    with week.incident("AmberioCertificateExpiring") as incident:
        week.issue_certificates(week.nodes["n3"], days=10)
        week.terminal.run("amberio cluster reload")
        runbook = incident.runbook(week.nodes["n3"])
        assert "expires" in runbook.check()
        week.add_authorities()
        runbook.follow("Renew it")
        for machine in week.nodes.values():
            week.issue_certificates(machine)
        runbook.follow("Renew it")
        del week.authorities[0]
        week.distribute_authorities()
        runbook.follow("Renew it")


@step(may_fail_requests=True)
def rotate_the_master_key(week: Week) -> None:
    """Rotate the master key, and recover from the mistake of removing the old key from one node too early."""
    (old,), new, hasty = week.secrets.master_keys, secrets.token_urlsafe(), week.nodes["n2"]

    def use(*keys: str) -> None:
        week.secrets.master_keys = list(keys)
        week.configure()
        week.terminal.run("amberio cluster reload")

    use(old, new)
    use(new, old)
    with week.incident("AmberioMasterKeyMissing") as incident:
        hasty.write("config.yaml", (hasty.home / "config.yaml").read_text().replace(old, new))
        week.terminal.run("amberio cluster reload", (1,))
        runbook = incident.runbook(hasty)
        assert "n2: master keys are missing" in runbook.check()
        week.configure(hasty)
        runbook.follow("If another node or your copy has the key")
        runbook.until_over()
    assert "retired" in week.terminal.follow("docs/operate/security.md#rotate-a-key")
    use(new)


@step()
def rotate_the_cluster_secret(week: Week) -> None:
    """Replace the secret with which nodes authenticate each other, in three rolling restarts."""
    old, new = week.secrets.auth["cluster_secret"], secrets.token_urlsafe()
    for own, other in ((old, new), (new, old), (new, None)):
        week.secrets.auth = {"cluster_secret": own} | ({"other_secret": other} if other else {})
        week.configure()
        week.terminal.follow("docs/operate/security.md#change-the-secret")
    week.until_healthy()


# -- Thursday


@step()
def fill_a_disk(week: Week) -> None:
    """Fill one disk with another program's log, and follow the runbook to move the node's data to a new disk."""
    machine = week.nodes["n1"]
    with week.incident("AmberioDiskFull") as incident:
        with machine.filling("disk1", "debug.log"):
            runbook = incident.runbook(machine)
            time.sleep(OUTAGE_S)
            assert "debug.log" in runbook.check(MOUNT="/machine/disk1")
        week.ssh(machine, "truncate -s -8M /machine/disk1/debug.log")
        runbook.follow("To move to a larger disk", NEW_PATH=machine.mount("disk3"))
        runbook.until_over()


@step(may_fail_requests=True)
def lose_a_disk(week: Week) -> None:
    """Make one disk fail all reads and writes, and follow the runbook to replace it with an empty disk."""
    machine = week.nodes["n2"]
    with week.incident("AmberioDiskFailed") as incident:
        machine.break_disk("disk2")
        runbook = incident.runbook(machine)
        assert "failed" in runbook.check()
        time.sleep(OUTAGE_S)
        machine.mount("disk2")
        runbook.follow("To replace it")
        runbook.until_over()


# -- Friday


@step(may_fail_requests=True)
def lose_the_uplink(week: Week) -> None:
    """Cut the connection to the cloud, which makes writes to write-through buckets fail, and then restore it."""
    with week.incident("AmberioShippingDown") as incident:
        week.uplink.cut()
        runbook = incident.runbook()
        runbook.check()
        week.uplink.repair()
        runbook.until_over(BUCKET="files")
    _until_clients_have_noticed(week)


@step(may_fail_requests=True)
def replace_a_node(week: Week) -> None:
    """Destroy a machine and its disks while it serves requests, and follow the runbook to replace its node."""
    with week.incident("AmberioNodeDown") as incident:
        (lost := week.nodes.pop("n3")).destroy()
        runbook = incident.runbook(lost)
        runbook.check()
        new = week.add_node("n4", added=True)
        week.configure(new)
        week.write_root_keys(week.root_key)
        runbook.follow("If the machine is lost", NEW_NODE=new.name, NEW_HOST=new.address)
        runbook.until_over()
        week.until_healthy()
    _until_clients_have_noticed(week)


# -- Saturday and Sunday


@step(is_steady=True)
def weekend(week: Week) -> None:
    """Leave the cluster under steady load, without incidents, for the time that the other steps leave."""
    time.sleep(max(WEEKEND_MIN_S, week.end_s - LAST_MONDAY_S - time.monotonic()))


# -- Monday


@step(may_fail_requests=True)
def lose_the_site(week: Week) -> None:
    """Destroy all nodes under load, and recover on new machines with only the cloud's key and the master key."""
    with week.incident("AmberioClusterDown") as incident:
        while week.nodes:
            week.nodes.popitem()[1].destroy()
        runbook = incident.runbook()
        runbook.check()
        week.listed, week.secrets.auth = [], {"cluster_secret": secrets.token_urlsafe()}
        machines = [week.add_node(name) for name in ("r1", "r2", "r3")]
        week.configure()
        origin = CLOUD_KEY | {"AWS_ENDPOINT_URL": week.cloud_url, "ORIGIN": f"s3://{CLOUD_BUCKET}/orders"}
        (dry_run,), (recover,) = (
            commands(runbook.url, words) for words in ("**If the site is lost**", "**Then recover.**")
        )
        environment = shlex.join(f"{name}={value}" for name, value in origin.items())
        week.terminal.run(f"ssh {machines[0].address} env {environment} {dry_run}", **origin)
        for machine in machines:
            week.terminal.run(
                f"ssh {machine.address} systemctl run env {environment} {recover}", **origin, NODE=machine.name
            )
        for machine in machines:
            log = machine.home / "log"
            wait_until(lambda log=log: "Recovered" in log.read_text(), f"see {log}", timeout_s=RECOVERY_S, every_s=1)
        for machine in machines:
            week.ssh(machine, "systemctl restart amberio")
            week.until_healthy()
        runbook.until_over()
    _until_clients_have_noticed(week)


@step(is_needed=True)
def audit(week: Week) -> None:
    """Stop the clients, have each read back all acknowledged data, and have the cluster verify every copy."""
    for client in week.clients:
        client.stop()
        client.audit()
    week.terminal.run("amberio origin flush files --wait")
    week.terminal.run("amberio durability")


def _until_clients_have_noticed(week: Week) -> None:
    """Wait for each client's current operation, so that an incident's errors do not count against the next step."""
    for client in week.clients:
        client.wait()
