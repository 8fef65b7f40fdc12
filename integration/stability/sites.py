"""The sites that each commit records: their configurations, and the nodes that run them with any commit's code.

| Site | Nodes | Origins |
|---|---|---|
| `cluster` | three, with erasure coding | none |
| `single` | one with two disks, the `files` engine and a log tier | a directory, written through |
| `tiered` | one with two disks, which evicts | S3, written back; buckets with their own origins of each mode |
"""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from botocore.auth import S3SigV4Auth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from integration.stability.commits import Capability, Commit
from integration.support.cluster import PROGRAM, Nodes, Reply
from integration.support.presets import Sections, merged

SITES: Final = ("cluster", "single", "tiered")
KEYS: Final = {name: (f"AKIA{name.upper()}", f"the-secret-of-{name}") for name in ("root", "alice", "bob")}
"""The id and the secret of each account's access key in the credentials file."""
ORIGIN_KEY: Final = {"access_key_id": "origin", "secret_access_key": "the-secret-of-the-origin"}
HERE: Final = "/proc/self/cwd"
"""The start of each path in a configuration, which the nodes find in their working directory.

Nodes store the absolute paths of their disks and origins, and take another path for another origin. With this start,
the paths are the same wherever a site is unpacked.
"""
CACHE_BYTES: Final = 4 * 2**20
ADMIN: Final = "/_admin/v1"


@dataclass
class Site(Nodes):
    """A test cluster that runs a given configuration, in which `HERE` stands for `root`.

    Attributes:
        settings: The configuration. `$n1` stands for the address of n1, and `$n1-nbd` for its address for NBD.
        keys: The id and secret of the access key with which each caller signs its requests.
        code: The commit whose server runs, or None for this checkout.
        recovers_from: If set, the nodes start with `amberio recover` and these arguments.
    """

    settings: Sections = field(default_factory=dict)
    keys: dict[str, tuple[str, str]] = field(default_factory=lambda: dict(KEYS))
    code: Commit | None = None
    recovers_from: tuple[str, ...] = ()

    def config(self, node: str) -> Path:
        """Return the path of the configuration file, writing it only once because `recover` adds to it."""
        file = self.root / "config.yaml"
        if not file.exists():
            self.root.mkdir(parents=True, exist_ok=True)
            self.write_keys(
                {"access_key_id": key, "secret": secret, "name": name, "root": name == "root"}
                for name, (key, secret) in KEYS.items()
            )
            file.touch(0o600)
            file.write_text(re.sub(r"\$([\w-]+)", lambda name: self.address(name[1]), json.dumps(self.settings)))
        return file

    def command(self, node: str) -> list[str]:
        action = ("recover", *self.recovers_from) if self.recovers_from else ("start",)
        if self.code:
            self.environment = {"PYTHONPATH": str(self.code.tree())}
        return [*PROGRAM, *action, "--conf", str(self.config(node)), "--node", node]

    def send(
        self, line: str, body: bytes = b"", by: str = "alice", headers: Mapping[str, str] | None = None, at: str = "n1"
    ) -> Reply:
        """Send a request such as `GET /photos`, signed with the key of `by` unless that is "anonymous"."""
        method, target = line.split()
        request = AWSRequest(method, self.url(at) + target, dict(headers or {}), body)
        if by != "anonymous":
            signer, service = (SigV4Auth, "iam") if line == "POST /" else (S3SigV4Auth, "s3")
            signer(Credentials(*self.keys[by]), service, "us-east-1").add_auth(request)
        return self.ask(at, method, target, body, dict(request.headers))

    def call(self, line: str, document: object = None, by: str = "root", at: str = "n1") -> Any:
        """Send a request with a JSON document, assert that it succeeds, and return the decoded response."""
        body = b"" if document is None else json.dumps(document).encode()
        reply = self.send(line, body, by, {"content-type": "application/json"}, at)
        assert reply.status < 300, (line, reply)
        return json.loads(reply.body or b"null")

    def s3_client(self, by: str = "alice") -> Any:
        """Return a boto3 client for n1 that sends only the checksums that a call asks for."""
        return self.client("n1", *self.keys[by], request_checksum_calculation="when_required")

    def _monitor(self, node: str, target: str) -> Reply:
        return self.send(f"GET {target}", by="root", at=node)


def site_of(root: Path, settings: Sections, **fields: Any) -> Site:
    """Return the cluster that a configuration describes, without starting it."""
    return Site(root, len(settings["initial_cluster"]["nodes"]), settings=settings, cwd=root, **fields)


def settings_of(name: str, commit: Commit, origin_url: str) -> dict[str, Any]:
    """Return the configuration of one of the `SITES`, with all the settings for it that the commit knows."""
    nodes = [
        {
            "node_id": node,
            "bind_addr": f"${node}",
            "disks": [{"path": f"{HERE}/disks/{node}{disk}"} for disk in (("",) if name == "cluster" else ("a", "b"))],
            **({"nbd_bind_addr": f"${node}-nbd"} if commit.has(Capability.VOLUMES) else {}),
        }
        for node in (("n1", "n2", "n3") if name == "cluster" else ("n1",))
    ]
    master_keys = [{"name": key, "secret": f"the secret of the master key {key}"} for key in ("payroll", "default")]
    targets: list[dict[str, object]] = [
        {"name": "events", "kind": "file", "path": f"{HERE}/events"},
        {"name": "offsite", "kind": "s3", "url": "http://$n1", "allow_http": True, **ORIGIN_KEY},
    ]
    common: dict[Capability | None, Sections] = {
        None: {
            "initial_cluster": {"nodes": nodes, "replication": {"total_slots": 4}},
            "auth": {"cluster_secret": "the secret of the recorded cluster"},
            "s3": {"credentials_file": f"{HERE}/keys.yaml"},
        },
        Capability.ADMIN_API: {"limits": {"lame_duck_s": 0}},
        Capability.SMALL_PARTS: {"s3": {"part_bytes_min": 1}},
        Capability.BUCKET_RULES: {"s3": {"rules": {"targets": [each | {"accounts": ["*"]} for each in targets]}}},
        # without a master key named `default`, the tiered site derives one from the cluster's secret
        Capability.ENCRYPTION: {
            "s3": {"customer_keys_without_tls": True},
            "encryption": {"keys": master_keys[:1] if name == "tiered" else master_keys},
        },
        Capability.VOLUMES: {"volumes": {"anonymous": ["nbd"]}},
        Capability.CHECKPOINTS: {"recovery": {"lease_s": 2}},
    }
    log = {"backend": "file", "directory": f"{HERE}/log", "buckets": ["logged"], "ship_every_s": 0.05, "lease_s": 1}
    directory = {"path": f"{HERE}/archive"}
    bucket = {"bucket": "default", "endpoint": origin_url, "allow_http": True, "credentials": ORIGIN_KEY}
    eviction = {"evict": True} if commit.has(Capability.ATTACHED_ORIGINS) else {"evict_above_bytes": 1}
    own: dict[str, dict[Capability | None, Sections]] = {
        "cluster": {Capability.ERASURE_CODING: {"bodies": {"rules": [{"prefix": "coded/", "rs": {"k": 2, "m": 1}}]}}},
        "single": {
            None: {"archive": {"archive_type": "directory", "directory": directory, "mode": "write_through"}},
            Capability.FILES_ENGINE: {"storage": {"engine": "files"}},
            Capability.LOG_TIER: {"log": log},
        },
        "tiered": {
            None: {"archive": {"archive_type": "s3", "s3": bucket, "mode": "write_back", **eviction}},
            Capability.ATTACHED_ORIGINS: {"cache": {"size_bytes": CACHE_BYTES}},
        },
    }
    parts = (*common.items(), *own[name].items())
    return merged(*(sections for needed, sections in parts if needed is None or commit.has(needed)))
