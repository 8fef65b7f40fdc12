"""Real applications can use whatever a write-back site has left at its origin, whenever the site is lost.

restic, Delta Lake and SlateDB each work on a node whose origin is behind a slow link. The origin records its state
after every change. Random states are then copied to directories, and the application must find its data in each.
"""

import base64
import hashlib
import io
import json
import math
import random
import sys
import tempfile
import threading
from collections.abc import Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305
from moto.core import DEFAULT_ACCOUNT_ID
from moto.s3.models import s3_backends

from integration.support.attached import Attached, BucketClient, unattached
from integration.support.clients import KEY_ID, ROOT, engine, in_background, keys_of, run
from integration.support.cluster import Nodes, running
from integration.support.moto_server import Moto
from integration.support.packages import from_debian_release
from integration.support.presets import KEYS, Preset, account_key
from tracegen.backends.spawning import free_ports

pytestmark = pytest.mark.clients

COPIES, COPIES_IN_GATE = 50, 12
ROUND_TRIP_S, BYTES_PER_S = 0.03, 250_000
BACKLOG_MIN = 3
"""The number of keys by which the origin must differ from the site to count as lagging."""
PRESET = Preset((account_key("AKIAROOT", "root"), {"access_key_id": KEY_ID, "secret": KEYS[KEY_ID], "root": True}))
PASSWORD = "password"


@dataclass(frozen=True)
class State:
    """The application's objects at the origin after one change, and the number of keys that differed at the site."""

    objects: Mapping[str, bytes]
    backlog: int

    def copy_to(self, directory: Path) -> Path:
        for key, body in self.objects.items():
            (directory / key).parent.mkdir(parents=True, exist_ok=True)
            (directory / key).write_bytes(body)
        return directory


class RecordingOrigin(Moto):
    """An origin that appends to `states` whenever the objects of `bucket` change."""

    def __init__(self) -> None:
        self.bucket: Attached | None = None
        self.states = [State({}, 0)]
        self._recording = threading.Lock()
        super().__init__()

    def _moto(self, environ: dict[str, Any], start_response: Any) -> list[bytes]:
        if self.bucket is None or environ["REQUEST_METHOD"] in ("GET", "HEAD") or ".amberio/" in environ["PATH_INFO"]:
            return super()._moto(environ, start_response)
        environ["wsgi.input"] = io.BytesIO(environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0)))
        with self._recording:
            at_site = set(self.bucket.clients[0].listed())
            response = super()._moto(environ, start_response)
            with self._writing:
                stored = s3_backends[DEFAULT_ACCOUNT_ID]["aws"].buckets[self.bucket.origin.bucket].keys
                objects = {key: stored[key].value for key in stored if not key.startswith(".amberio/")}
            if objects != (before := self.states[-1].objects):
                # An unchanged body is shared with the previous state, to save memory.
                objects = {key: before[key] if before.get(key) == body else body for key, body in objects.items()}
                self.states.append(State(objects, len(at_site ^ objects.keys())))
        return response


@dataclass
class Site:
    """A write-back bucket, and the states that its origin has had. A *moment* is an index of `states`."""

    bucket: Attached
    states: list[State]

    @property
    def now(self) -> int:
        return len(self.states) - 1

    def flush(self) -> int:
        """Wait until the origin has all earlier writes, and return that moment."""
        self.bucket.nodes.json("origin", "flush", self.bucket.name, "--wait")
        return self.now

    def sample(self, first: int, count: int) -> list[int]:
        """Return random moments from `first` on, at which the origin had different states, and mostly lagged."""
        distinct = {frozenset(self.states[moment].objects.items()): moment for moment in range(first, self.now + 1)}
        moments = sorted(random.Random(1).sample(list(distinct.values()), count))
        lagging = sum(self.states[moment].backlog >= BACKLOG_MIN for moment in moments)
        print(f"{count} of {len(distinct)} states are copied, {lagging} of them with a backlog")
        assert lagging >= count / 3, "the link is too fast for this machine"
        return moments

    def deleted(self) -> set[str]:
        """Return the keys that the origin has had, and no longer has."""
        return {key for state in self.states for key in state.objects} - self.states[-1].objects.keys()


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with closing(RecordingOrigin()) as origin:
        (far,), near = free_ports(1), origin.url.rpartition(":")[2]
        link = map(str, (far, near, ROUND_TRIP_S, BYTES_PER_S, "shared"))
        with (
            in_background(sys.executable, "-m", "tracegen.backends.distant", *link, env={}, port=far, cwd=ROOT),
            running(Nodes(tmp_path / "site", 1, preset=PRESET)) as nodes,
        ):
            bucket = unattached(nodes, origin)
            settings = bucket.settings() | {"mode": "write_back", "endpoint_url": f"http://127.0.0.1:{far}"}
            bucket.admin("PUT origin", **settings)
            origin.bucket = bucket
            yield Site(bucket, origin.states)


def assert_none_broken(errors: Mapping[int, str]) -> None:
    lines = [f"moment {moment}: {' '.join(error.split())[:800]}" for moment, error in errors.items()]
    assert not lines, "\n".join([f"{len(lines)} copies are broken", *lines])


# -- Delta Lake and SlateDB


def check_engine(site: Site, home: Path, name: str) -> None:
    """Run three rounds of an engine's job `churn`, with a flush after each, and read copies of the origin.

    Each copy must have contents that the application has committed, and none older than those of the last flush.
    """
    committed: list[str] = []
    flushed: dict[int, int] = {}  # from the moment of a flush to an index of `committed`
    for seed in range(3):
        committed += engine(f"{name}.churn", url=site.bucket.nodes.url(), bucket=site.bucket.name, seed=seed)
        flushed[site.flush()] = len(committed) - 1
    moments = site.sample(min(flushed), COPIES)
    copies = [str(site.states[moment].copy_to(home / f"copy-{moment}")) for moment in moments]
    errors = {}
    for moment, found in zip(moments, engine(f"{name}.read_copies", directories=copies), strict=True):
        if found not in committed[max(index for at, index in flushed.items() if at <= moment) :]:
            errors[moment] = f"contents from before the last flush: {found}" if found in committed else found
    assert_none_broken(errors)


@pytest.mark.deep
def test_delta_lake_reads_a_committed_version_in_every_copy(site: Site, tmp_path: Path) -> None:
    check_engine(site, tmp_path, "deltalake")
    assert any(key.endswith(".parquet") for key in site.deleted()), "nothing was vacuumed"
    for state in site.states:  # A checkpoint is a plain put. It is early in so few states that a sample may miss them.
        checkpoints = [key for key in state.objects if key.endswith(".checkpoint.parquet")]
        assert all(key.replace(".checkpoint.parquet", ".json") in state.objects for key in checkpoints)
    assert checkpoints


@pytest.mark.deep
def test_slatedb_reads_a_committed_state_in_every_copy(site: Site, tmp_path: Path) -> None:
    check_engine(site, tmp_path, "slatedb")
    assert {"wal", "manifest", "compacted"} <= {key.split("/")[1] for key in site.deleted()}, "too little was collected"


# -- restic


@dataclass
class Snapshot:
    """A restic snapshot, with the moments at which its backup began, it was flushed, and `forget` began."""

    id: str
    files: Mapping[str, bytes]
    begun: int
    flushed: float = math.inf
    forgotten: float = math.inf


def restic(repository: str | Path, *words: str | Path, cwd: Path | None = None) -> str:
    program = from_debian_release("trixie", "restic") / "usr/bin/restic"  # Debian 12's has no `repair`
    return run(program, "--no-cache", f"--repo={repository}", *words, env=keys_of(RESTIC_PASSWORD=PASSWORD), cwd=cwd)


def cheap_key(master_key: str) -> bytes:
    """Return a restic key file that opens at once. With restic's own, each command spends half a second in scrypt.

    The format is in restic's "Design" document, under "Keys, Encryption and MAC".
    """
    salt, nonce = random.randbytes(64), random.randbytes(16)
    key = hashlib.scrypt(PASSWORD.encode(), salt=salt, n=2, r=1, p=1, dklen=64)
    sealed = Cipher(algorithms.AES(key[:32]), modes.CTR(nonce)).encryptor().update(master_key.encode())
    mask = Cipher(algorithms.AES(key[32:48]), modes.ECB()).encryptor().update(nonce)
    sealed = nonce + sealed + Poly1305.generate_tag(key[48:] + mask, sealed)
    encoded = {"salt": base64.b64encode(salt).decode(), "data": base64.b64encode(sealed).decode()}
    return json.dumps({"kdf": "scrypt", "N": 2, "r": 1, "p": 1} | encoded).encode()


def initialise(repository: str, bucket: BucketClient) -> None:
    restic(repository, "init")
    (costly,), key = bucket.listed(Prefix="keys/"), cheap_key(restic(repository, "cat", "masterkey"))
    bucket.put(f"keys/{hashlib.sha256(key).hexdigest()}", key)
    bucket.delete_object(Key=costly)


def back_up(repository: str | Path, files: Mapping[str, bytes], directory: Path) -> str:
    """Make a directory hold these files, back it up, and return the snapshot's id."""
    directory.mkdir(exist_ok=True)
    for name, body in files.items():
        if not (directory / name).exists() or (directory / name).read_bytes() != body:
            (directory / name).write_bytes(body)
    summary = restic(repository, "backup", "--json", "--quiet", ".", cwd=directory).splitlines()[-1]
    return str(json.loads(summary)["snapshot_id"])


def assert_restores(repository: Path, snapshot_id: str, files: Mapping[str, bytes]) -> None:
    with tempfile.TemporaryDirectory(dir=repository.parent) as target:
        restic(repository, "restore", "--no-lock", snapshot_id, "--target", target)
        assert {file.name: file.read_bytes() for file in Path(target).iterdir()} == files, f"{snapshot_id} differs"


@pytest.mark.deep
def test_restic_restores_flushed_snapshots_and_goes_on_in_every_copy(
    site: Site, tmp_path: Path, is_small: bool
) -> None:
    repository, rng = f"s3:{site.bucket.nodes.url()}/{site.bucket.name}", random.Random(1)
    initialise(repository, site.bucket.clients[0])
    files = {f"file {number}": rng.randbytes(100_000) for number in range(12)}
    snapshots: list[Snapshot] = []
    for cycle in range(3 if is_small else 10):
        files = files | {name: rng.randbytes(100_000) for name in rng.sample(list(files), 3)}
        begun = site.now
        snapshots.append(Snapshot(back_up(repository, files, tmp_path / "files"), files, begun))
        if cycle % 3 < 2:
            snapshots[-1].flushed = site.flush()
        # The last flushed snapshot stays. It shares packs with the forgotten ones, so that prune moves its data.
        safe = next(each for each in reversed(snapshots) if each.flushed <= site.now)
        for each in snapshots[:-1]:
            if each is not safe and each.forgotten == math.inf:
                each.forgotten = site.now + 1
                restic(repository, "forget", each.id)
        restic(repository, "prune", "--max-unused=0")
    site.flush()
    errors = {}
    for moment in site.sample(int(snapshots[0].flushed), COPIES_IN_GATE if is_small else COPIES):
        copy = site.states[moment].copy_to(tmp_path / f"copy-{moment}")
        promised = [each for each in snapshots if each.flushed <= moment < each.forgotten]
        assert promised
        # These are the files whose packs may be missing although an index names them.
        files = next(each.files for each in reversed(snapshots) if each.begun <= moment)
        try:
            restic(copy, "unlock", "--remove-all")
            restic(copy, "repair", "index")
            # An unflushed snapshot may have arrived before its packs. It would make `backup` and `prune` fail.
            restic(copy, "repair", "snapshots", "--forget")
            for each in promised:
                assert_restores(copy, each.id, each.files)
            assert_restores(copy, back_up(copy, files, tmp_path / "files"), files)
            restic(copy, "prune")
            restic(copy, "check", "--no-lock", "--read-data")
        except AssertionError as error:
            errors[moment] = str(error)
    assert_none_broken(errors)
    assert any(key.startswith("data/") for key in site.deleted()), "nothing was pruned"
