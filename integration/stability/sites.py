"""Two small deployments whose files one release records and later releases must still read.

The site `cluster` has three nodes, and the site `single` has one node with two disks.
"""

import hashlib
import json
import re
import tarfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from integration.support.cluster import Nodes, Reply, running, wait_until
from integration.support.lost_site import RECOVERABLE
from integration.support.presets import DIRECTORY_ARCHIVE
from tracegen.amberio.cluster.scripting import completion, versioning
from tracegen.amberio.cluster.upgrades import running_from

SMALL: Final = RECOVERABLE.plus(
    initial_cluster={"replication": {"total_slots": 4}}, s3={"part_bytes_min": 1}, advanced={"head_versions_max": 2}
)
CLUSTER: Final = SMALL.plus(
    bodies={"rules": [{"prefix": "coded/", "rs": {"k": 2, "m": 1}}]},
    trace={"enabled": True, "directory": "$ROOT/traces"},
)
# its origin has a checkpoint, the records of versions, and the runs of a log
SINGLE: Final = SMALL.plus(
    storage={"engine": "files"},
    archive=DIRECTORY_ARCHIVE | {"mode": "write_through"},
    log={"backend": "file", "directory": "$ROOT/log", "buckets": ["logged"], "ship_every_s": 0.05, "lease_s": 1},
)
SITES: Final = {"cluster": (3, CLUSTER), "single": (1, SINGLE)}
LARGE: Final = b"larger than a head " * 4000
HEADERS: Final = ("etag", "content-type", "x-amz-meta-colour", "x-amz-version-id", "x-amz-server-side-encryption")
_DISPOSABLE: Final = re.compile(r"/(reserve|lock|cache-[^/]*|locks/.*|audit[^/]*|[^/]*-shm)$")


@dataclass
class Site(Nodes):
    """A test cluster that runs the release unpacked in `source`, or this checkout if `source` is None."""

    source: Path | None = None

    def command(self, node: str) -> list[str]:
        command = super().command(node)
        return list(running_from(self.source, command)) if self.source else command


def site(name: str, root: Path, source: Path | None = None) -> Site:
    count, preset = SITES[name]
    return Site(root, count, preset=preset, source=source, disk_names=("",) if count > 1 else ("a", "b"))


def record(name: str, root: Path, folder: Path, source: Path | None) -> None:
    """Run and fill one of the `SITES` under `root`, and save it as a compatibility fixture in `folder`.

    `NAME.tar.xz` gets the nodes' files, and `NAME.json` the responses that nodes must give from those files. `source`
    is the directory of the release to run, or None for this checkout.
    """
    with running(site(name, root, source)) as nodes:
        targets = _fill(nodes, "photos") + _fill(nodes, "coded" if name == "cluster" else "logged")
        nodes.iam("CreateUser", UserName="carol")
        if name == "cluster":
            nodes.json("members", "limit", "32M")
            nodes.json("cluster", "heal")
        else:
            wait_until(lambda: (log := nodes.request("GET /_admin/v1/log").json)["hwm"] == log["last"])
            nodes.json("cluster", "checkpoint")
        expected = {target: digest(nodes.request(f"GET {target}")) for target in targets}
        for node in nodes.names:
            assert nodes.stop(node) == 0
    (folder / f"{name}.json").write_text(json.dumps(expected, indent=1) + "\n")
    with tarfile.open(folder / f"{name}.tar.xz", "w:xz") as archive:
        for directory in filter(Path.is_dir, sorted(root.iterdir())):
            archive.add(directory, directory.name, filter=lambda each: None if _DISPOSABLE.search(each.name) else each)


def unpack(name: str, folder: Path, root: Path) -> Mapping[str, str]:
    """Extract a recorded site from `folder` into `root`, and return the expected `digest` for each GET target."""
    with tarfile.open(folder / f"{name}.tar.xz") as archive:
        archive.extractall(root, filter="tar")
    expected: Mapping[str, str] = json.loads((folder / f"{name}.json").read_bytes())
    return expected


def digest(reply: Reply) -> str:
    """Summarize a response in one comparable line: its status, a hash of its body, and the values of `HEADERS`."""
    body = hashlib.sha256(reply.body).hexdigest()[:16] if reply.status == 200 else ""
    return " ".join((str(reply.status), body, *(reply.headers.get(name, "-") for name in HEADERS)))


def _fill(nodes: Nodes, bucket: str) -> list[str]:
    """Create a bucket, write an object of each kind into it, and return the request targets that read them."""

    def send(line: str, body: bytes = b"", **headers: str) -> Reply:
        method, target = line.split()
        reply = nodes.request(f"{method} /{bucket}{target.rstrip('/')}", body, **headers)
        assert reply.status < 300, reply
        return reply

    send("PUT /")
    send("PUT /small", b"small", content_type="text/plain", x_amz_meta_colour="amber")
    send("PUT /large", LARGE)
    send("PUT /deleted", b"deleted")
    send("DELETE /deleted")
    send("PUT /encrypted", b"secret", x_amz_server_side_encryption="AES256")
    upload = re.findall("<UploadId>(.*?)<", send("POST /joined?uploads").body.decode())[0]
    parts = [(n, send(f"PUT /joined?partNumber={n}&uploadId={upload}", LARGE[n:]).headers["etag"]) for n in (1, 2)]
    send(f"POST /joined?uploadId={upload}", completion(parts).encode())
    keys = ["small", "large", "deleted", "encrypted", "joined"]
    if bucket == "photos":
        send("PUT ?versioning", versioning("Enabled").encode())
        ids = [send("PUT /versioned", b"%d" % number).headers["x-amz-version-id"] for number in range(5)]
        send("DELETE /versioned")
        keys += ["versioned", *(f"versioned?versionId={each}" for each in (ids[0], ids[-1]))]
    return [f"/{bucket}/{key}" for key in keys]
