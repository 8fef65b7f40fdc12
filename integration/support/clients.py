"""Shared fixtures and functions for the tests that run common S3 clients as their users do.

`ci/clients/install` installs the clients. Each test file gives one client realistic *jobs*, such as uploading a tree of
files. This module provides the cluster on which a job runs (`ClusterUnderTest`: one node, or three of which one is
killed midway), the size of the job (`SIZES`), trees of files, and an independent check of a bucket's contents.

`CLIENT_JOBS=full` makes the jobs as large as real ones (`make clients`). By default, they are small enough for every
run of the test suite.
"""

import hashlib
import itertools
import json
import os
import random
import re
import socket
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Any

import boto3.session
import botocore.config
import pytest

from integration.support import presets
from integration.support.cluster import STOP_S, Nodes, running, wait_until
from integration.support.presets import KEYS
from integration.support.tripwire import Tripwire

ROOT = Path(__file__).resolve().parents[2]
KEY_ID = "AKIAALICE"
JOB_S = 900.0
MIB = 1024 * 1024
AWKWARD = (
    "a b", "a+b", "a%20b", "100%", "größe", "日本語", "e\u0301", "\u00e9", "&<>\"'", "q?x=1", "h#sh", "semi;colon",
    "[brackets]", "{curly}", "back\\slash", "star*", "~tilde", "=eq", "@at", ",comma", "$dollar", "!bang", ".hidden",
    "colon:", "x" * 200,
)  # fmt: skip
"""File names that S3 clients and servers are known to mishandle."""


@dataclass(frozen=True)
class Sizes:
    """The scale of the workloads in the client tests.

    Attributes:
        files: The number of files in a tree.
        large_bytes: The size of the large object.
        reads: The number of random range reads.
        races: The number of races between writers.
        racers: The number of writers in each race.
        every_job: Whether a cluster that loses a node loses one in every job. If false, a node is killed in a test's
            first job, and stays dead for the remaining jobs.
    """

    files: int
    large_bytes: int
    reads: int
    races: int
    racers: int
    every_job: bool


COMPACT = Sizes(files=60, large_bytes=24 * MIB + 17, reads=24, races=3, racers=6, every_job=False)
FULL = Sizes(files=2000, large_bytes=1024 * MIB, reads=500, races=25, racers=12, every_job=True)
SIZES = {"compact": COMPACT, "full": FULL}[os.environ.get("CLIENT_JOBS", "compact")]


# -- where the job is done


@dataclass
class ClusterUnderTest:
    """The cluster of a client test. If `kills` is true, `midway` kills one of its nodes while the client works."""

    nodes: Nodes
    kills: bool
    dead: list[str] = field(default_factory=list)
    spared: list[str] = field(default_factory=list)
    """The URLs of the nodes that survive the current job, other than the node whose URL `midway` yielded."""
    held: dict[str, frozenset[str]] = field(default_factory=dict)
    """The keys that the dead nodes must list after they restart, by bucket."""

    def __str__(self) -> str:
        return f"{len(self.nodes.names)} nodes, one killed" if self.kills else "one node"

    @property
    def living(self) -> list[str]:
        return [name for name in self.nodes.names if name not in self.dead]

    @property
    def urls(self) -> list[str]:
        """The URLs of all live nodes."""
        return [self.url(node) for node in self.living]

    def url(self, node: str) -> str:
        return f"http://127.0.0.1:{self.nodes.ports[node]}"

    def client(self, node: str | None = None) -> Any:
        """Return a boto3 S3 client for `node`, or for the first live node if `node` is None."""
        return boto3_at(self.url(node or self.living[0]))

    @contextmanager
    def midway(self, bucket: str, keys: Iterable[str], after_bytes: int, *, tls: bool = False) -> Iterator[str]:
        """Yield the URL of one node for a client to use, and kill another node while the client is working.

        The victim gets SIGKILL, and stays dead until `revive`. No node is killed if `kills` is false or if a node is
        already dead. If `SIZES.every_job` is true, dead nodes are revived first.

        Args:
            keys: The keys that the client will use. The victim is the node that is most often their first replica.
            after_bytes: The amount of traffic through the URL after which the victim is killed.
            tls: Whether to yield an HTTPS URL. The nodes must then have a TLS listener.

        Raises:
            AssertionError: The client finished too early for the kill to affect it.
        """
        scheme = "https" if tls else "http"
        ports = {name: self.nodes.listener_ports[name, "tls"] for name in self.nodes.names} if tls else self.nodes.ports
        if SIZES.every_job:
            self.revive()
        if not self.kills or self.dead:
            yield f"{scheme}://127.0.0.1:{ports[self.living[0]]}"
            return
        sample = list(keys)[:: max(1, len(list(keys)) // 50)]
        preferred = Counter(self.nodes.replicas(f"{bucket}/{key}")[0] for key in sample)
        victim = preferred.most_common(1)[0][0]
        survivor, *others = [name for name in self.nodes.names if name != victim]
        self.spared = [self.url(name) for name in others]

        tripwire = Tripwire(ports[survivor], after_bytes, lambda: self.kill(victim))
        try:
            yield f"{scheme}://127.0.0.1:{tripwire.port}"
            assert self.dead == [victim], f"the job ended before {after_bytes} bytes had passed: nothing was killed"
            assert tripwire.beyond_bytes > 0, "nothing was left to do when the node was killed"
        finally:
            tripwire.close()

    def kill(self, node: str) -> None:
        self.nodes.kill(node)
        self.dead.append(node)

    def holds(self, bucket: str, expected: Mapping[str, str]) -> None:
        """Assert that a bucket contains exactly the objects in `expected`, which maps keys to MD5 digests.

        The listing is checked through every live node, and the bodies are read through the first live node. `revive`
        later checks the listing of each node that is dead now.
        """
        for node in self.living:
            assert_same(listed(self.client(node), bucket), expected.keys())
        assert_same(digests(self.client(), bucket), expected)
        self.held[bucket] = frozenset(expected)

    def revive(self) -> None:
        """Restart all dead nodes, and assert that they list the keys that `holds` has checked on the others."""
        if self.dead:
            self.nodes.start(*self.dead)
            for node, (bucket, keys) in itertools.product(self.dead, self.held.items()):
                assert_same(listed(self.client(node), bucket), keys)
            self.dead.clear()
        self.held.clear()

    @contextmanager
    def figure(self, client: str, what: str, size_bytes: int, objects: int = 1) -> Iterator[None]:
        """Time the `with` block, which transfers `size_bytes` in total, and print its duration and throughput."""
        began_s = time.monotonic()
        yield
        took_s = time.monotonic() - began_s
        rate = size_bytes / MIB / took_s
        print(f"\n{client:9} {self!s:20} {what:34} {objects:5} x {size_bytes:13,} B {took_s:8.2f} s {rate:8.1f} MiB/s")


CLUSTERS = {"one": (1, False), "three-one-killed": (3, True)}
on_one_node = pytest.mark.parametrize("started", ["one"], indirect=True)
on_three_nodes = pytest.mark.parametrize("started", ["three-one-killed"], indirect=True)


@pytest.fixture(scope="module", params=CLUSTERS)
def started(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterUnderTest]:
    count, kills = CLUSTERS[request.param]
    root = tmp_path_factory.mktemp(request.param)
    with running(Nodes(root, count, preset=presets.S3)) as nodes:
        yield ClusterUnderTest(nodes, kills)
    subprocess.run(["rm", "-rf", str(root / "disks")], check=True)  # pytest keeps the files of three runs


@pytest.fixture
def place(started: ClusterUnderTest) -> Iterator[ClusterUnderTest]:
    """Provide the module's cluster, and restart any killed nodes both before and after the test."""
    started.revive()
    yield started
    started.revive()


@pytest.fixture
def bucket(place: ClusterUnderTest, request: pytest.FixtureRequest) -> str:
    name = f"b-{hashlib.md5(request.node.name.encode()).hexdigest()[:12]}"
    place.client().create_bucket(Bucket=name)
    return name


# -- what there is


def plant(root: Path, count: int, seed: int = 1) -> dict[str, str]:
    """Create `count` files of 0 to 64 KiB with awkward names under `root`, and return {relative name: MD5}."""
    rng = random.Random(seed)
    root.mkdir(parents=True, exist_ok=True)
    planted = {}
    for number in range(count):
        folder = root / f"folder {number % 7}" / AWKWARD[number // 7 % len(AWKWARD)] if number % 3 else root
        name = AWKWARD[number] if number < len(AWKWARD) else f"{number:06}"
        size_bytes = (0, 1, rng.randrange(64 * 1024), rng.randrange(8 * 1024))[number % 4]
        body = rng.randbytes(size_bytes)
        folder.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(body)
        planted[(folder / name).relative_to(root).as_posix()] = hashlib.md5(body).hexdigest()
    return planted


def alter(root: Path, planted: dict[str, str]) -> tuple[set[str], set[str], set[str]]:
    """Change, add and remove a few files under `root`, and update `planted` ({relative name: MD5}) to match.

    A changed file also changes its size, because some clients compare nothing else.

    Returns:
        The sets of changed, added and removed names.
    """
    names = sorted(planted)
    changed, removed, added = set(names[1:30:7]), set(names[2:30:7]), {"new", "folder 1/a+b/new & more"}
    for name in removed:
        (root / name).unlink()
        del planted[name]
    for name in changed | added:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        with (root / name).open("ab") as file:
            file.write(b"altered")
        planted[name] = md5_of(root / name)
    return changed, added, removed


def tree(root: Path) -> dict[str, str]:
    """Return a mapping from the relative name of each file under `root` to its MD5."""
    files = (path for path in root.rglob("*") if path.is_file())
    return {path.relative_to(root).as_posix(): hashlib.md5(path.read_bytes()).hexdigest() for path in files}


def size_bytes(root: Path) -> int:
    return sum(path.stat().st_size for path in root.rglob("*") if path.is_file())


def large_file(path: Path, size_bytes: int, seed: int = 1) -> str:
    """Write a file of incompressible bytes, and return its MD5."""
    rng, digest = random.Random(seed), hashlib.md5()
    with path.open("wb") as file:
        for start in range(0, size_bytes, 16 * MIB):
            piece = rng.randbytes(min(16 * MIB, size_bytes - start))
            digest.update(piece)
            file.write(piece)
    return digest.hexdigest()


def md5_of(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "md5").hexdigest()


def md5s_of(path: Path, pieces: Iterable[tuple[int, int]]) -> list[str]:
    """Return the MD5 of each (start, length) byte range of a file."""
    found = []
    with path.open("rb") as file:
        for start, length in pieces:
            file.seek(start)
            found.append(hashlib.md5(file.read(length)).hexdigest())
    return found


def spans(size_bytes: int, count: int, seed: int = 1) -> list[tuple[int, int]]:
    """Return `count` non-empty (start, length) byte ranges within an object of `size_bytes`.

    The first three are always the first byte, the last byte and the first 4 KiB. The others are random.
    """
    rng = random.Random(seed)
    found = [(0, 1), (size_bytes - 1, 1), (0, min(size_bytes, 4096))]
    while len(found) < count:
        start = rng.randrange(size_bytes)
        found.append((start, min(size_bytes - start, 1 + rng.randrange(256 * 1024))))
    return found


def listed(client: Any, bucket: str) -> set[str]:
    pages = client.get_paginator("list_objects_v2").paginate(Bucket=bucket)
    return {item["Key"] for page in pages for item in page.get("Contents", ())}


def digests(client: Any, bucket: str) -> dict[str, str]:
    """Download every object of a bucket, and return a mapping from its key to the MD5 of its body."""
    found = {}
    for key in listed(client, bucket):
        digest = hashlib.md5()
        for piece in client.get_object(Bucket=bucket, Key=key)["Body"].iter_chunks(MIB):
            digest.update(piece)
        found[key] = digest.hexdigest()
    return found


def assert_same(found: Any, expected: Any) -> None:
    """Assert that two dicts, or two sets of names, are equal. A failure shows only a few of the differences."""
    found, expected = (side if isinstance(side, dict) else dict.fromkeys(side) for side in (found, expected))
    missing, more = expected.keys() - found.keys(), found.keys() - expected.keys()
    other = [name for name in found.keys() & expected.keys() if found[name] != expected[name]]
    assert not (missing or more or other), f"missing {some(missing)}, more {some(more)}, other bytes {some(other)}"


def some(names: Iterable[str]) -> str:
    ordered = sorted(names)
    return f"{len(ordered)}: {ordered[:5]}"


# -- the clients


@cache
def installed(*names: str) -> Path:
    """Install the named client environments if they are missing, and return the directory that contains them."""
    done = subprocess.run(
        [ROOT / "ci/clients/install", *names], stdout=subprocess.PIPE, text=True, timeout=JOB_S, check=True
    )
    return Path(done.stdout.strip())


def tool(name: str) -> str:
    """Return the path of a command-line client, installing the `tools` environment first if necessary."""
    return str(installed("tools") / "tools/bin" / name)


def run(*command: str | Path, env: Mapping[str, str] | None = None, cwd: Path | None = None) -> str:
    """Run a command in a clean environment, as `attempt` does, and return its standard output.

    Raises:
        AssertionError: The command failed. The message has the end of its stdout and stderr.
    """
    done = attempt(*command, env=env, cwd=cwd)
    assert done.returncode == 0, (
        f"{command} ended with {done.returncode}:\n{done.stdout[-4000:]}\n{done.stderr[-4000:]}"
    )
    return done.stdout


def attempt(
    *command: str | Path, env: Mapping[str, str] | None = None, cwd: Path | None = None
) -> subprocess.CompletedProcess[str]:
    """Run a command, and return its exit code and captured output even if it fails.

    The command's environment has only this process's `PATH`, a UTF-8 locale and `env`.
    """
    return subprocess.run(
        [str(word) for word in command], env=_environment(env), cwd=cwd, capture_output=True, text=True, timeout=JOB_S
    )


@contextmanager
def in_background(
    *command: str | Path, env: Mapping[str, str], port: int | None = None, cwd: Path | None = None
) -> Iterator[subprocess.Popen[bytes]]:
    """Run a command for the duration of a `with` block, yield its process, and then stop it with SIGTERM.

    If `port` is given, the block begins only when the command listens on that port.
    """

    def is_listening() -> bool:
        assert process.poll() is None, f"{command} ended with {process.returncode}"
        with socket.socket() as probe:
            return port is None or probe.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen([str(word) for word in command], env=_environment(env), cwd=cwd) as process:
        try:
            wait_until(is_listening, f"{command} does not listen", timeout_s=JOB_S)
            yield process
            process.terminate()
            process.wait(STOP_S)
        finally:
            process.kill()


def _environment(own: Mapping[str, str] | None) -> dict[str, str]:
    return {"PATH": os.environ["PATH"], "LC_ALL": "C.UTF-8", **(own or {})}


def recipe(client: str, url: str = "http://127.0.0.1:8080", bucket: str = "photos") -> str:
    """Return the first code example for a client in docs/use/clients.md, with `url` and `bucket` substituted."""
    page = (ROOT / "docs/use/clients.md").read_text(encoding="utf-8")
    (code,) = re.findall(rf"## {client}\n.*?```\w+\n(.*?)```", page, re.DOTALL)
    return str(code).replace("http://127.0.0.1:8080", url).replace("photos", bucket)


def library(job: str, **arguments: Any) -> Any:
    """Run a function of integration/clients/jobs in a process with the client libraries, and return its result.

    For example, the job "minio.tree_up" is `tree_up` in `minio_jobs.py`. Arguments and the result travel as JSON. The
    separate process lets a client use a different version of botocore than the tests do.
    """
    client, function = job.split(".")
    python = installed("libraries") / "libraries/bin/python"
    script = ROOT / "integration/clients/jobs" / f"{client}_jobs.py"
    with tempfile.TemporaryDirectory() as home:
        output = run(python, script, function, json.dumps(arguments), env={"HOME": home, "POLARS_TEMP_DIR": home})
    return json.loads(output.splitlines()[-1])


@cache
def boto3_at(url: str) -> Any:
    """Return a cached boto3 S3 client for `url`, with Alice's key, path-style addressing and SigV4.

    The client keeps boto3's default of four retries.
    """
    return boto3.session.Session().client(
        "s3",
        endpoint_url=url,
        aws_access_key_id=KEY_ID,
        aws_secret_access_key=KEYS[KEY_ID],
        region_name="us-east-1",
        config=botocore.config.Config(s3={"addressing_style": "path"}, signature_version="s3v4"),
    )


def keys_of(**more: str) -> dict[str, str]:
    """Return the `AWS_*` environment variables that give a client Alice's access key, merged with `more`."""
    return {
        "AWS_ACCESS_KEY_ID": KEY_ID,
        "AWS_SECRET_ACCESS_KEY": KEYS[KEY_ID],
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
        **more,
    }


def large_round_trip(client: str, place: ClusterUnderTest, bucket: str, directory: Path) -> None:
    """Check that a client library can upload a large object in parts, download it, and read random ranges of it.

    The steps run the client's jobs `large_up`, `large_down` and `reads`. The local files go into `directory`.
    """
    large_bytes, key = SIZES.large_bytes, "large one"
    md5, named = large_file(directory / "up", large_bytes), {"bucket": bucket, "key": key}
    with place.midway(bucket, [key], large_bytes // 2) as url, place.figure(client, "large up", large_bytes):
        library(f"{client}.large_up", url=url, path=str(directory / "up"), **named)
    place.holds(bucket, {key: md5})
    with place.midway(bucket, [key], large_bytes // 2) as url, place.figure(client, "large down", large_bytes):
        library(f"{client}.large_down", url=url, path=str(directory / "down"), **named)
    assert md5_of(directory / "down") == md5
    pieces = spans(large_bytes, SIZES.reads)
    total = sum(length for _, length in pieces)
    with (
        place.midway(bucket, [key], total // 2) as url,
        place.figure(client, "reads at random", total, len(pieces)),
    ):
        found = library(f"{client}.reads", url=url, spans=pieces, **named)
    assert found == md5s_of(directory / "up", pieces)


def engine(job: str, environment: str = "engines", /, **arguments: Any) -> Any:
    """Run a database engine's function of integration/clients/jobs in a new process, and return its result.

    For example, the job "lance.read" is `read` in `lance_jobs.py`. `environment` names the installed Python environment
    to use. Arguments and the result travel as JSON. The process has its own empty working directory, so jobs can share
    data only through the bucket.
    """
    name, function = job.split(".")
    python = installed(environment) / environment / "bin/python"
    script = ROOT / "integration/clients/jobs" / f"{name}_jobs.py"
    with tempfile.TemporaryDirectory() as home:
        output = run(python, script, function, json.dumps(arguments), env={"HOME": home}, cwd=Path(home))
    return json.loads(output.splitlines()[-1])


def rclone_environment(url: str) -> dict[str, str]:
    """Return the environment variables that configure an rclone remote named `s3:` for the server at `url`."""
    return {
        "RCLONE_CONFIG": "/dev/null",
        "RCLONE_CONFIG_S3_TYPE": "s3",
        "RCLONE_CONFIG_S3_PROVIDER": "Other",
        "RCLONE_CONFIG_S3_ENDPOINT": url,
        "RCLONE_CONFIG_S3_REGION": "us-east-1",
        "RCLONE_CONFIG_S3_ACCESS_KEY_ID": KEY_ID,
        "RCLONE_CONFIG_S3_SECRET_ACCESS_KEY": KEYS[KEY_ID],
        "RCLONE_NO_UNICODE_NORMALIZATION": "true",  # else it treats two spellings of é as one name
        "RCLONE_S3_UPLOAD_CUTOFF": "8M",
        "RCLONE_S3_CHUNK_SIZE": "8M",
    }
