"""pgBackRest, by TLS: full and incremental backups and the WAL archive bring back a PostgreSQL database."""

# ruff: noqa: F811 - fixtures are imported, and asked for by name

import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from integration.support.clients import (
    CLUSTERS,
    KEY_ID,
    SIZES,
    ClusterUnderTest,
    attempt,
    bucket,  # noqa: F401
    listed,
    place,  # noqa: F401
    recipe,
    run,
)
from integration.support.cluster import running, wait_until
from integration.support.packages import need
from integration.support.presets import KEYS
from integration.support.tls import TlsNodes, certificate

pytestmark = [pytest.mark.clients, pytest.mark.deep]
OPTIONS = """
repo1-retention-full=1
start-fast=y
lock-path={home}
log-level-file=off
spool-path={home}

[main]
pg1-path={home}/data
pg1-socket-path={home}
"""
DIGEST = "SELECT count(*), md5(string_agg(body, '' ORDER BY id)) FROM rows"


@pytest.fixture(scope="module", params=CLUSTERS)
def started(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterUnderTest]:
    count, kills = CLUSTERS[request.param]
    root = tmp_path_factory.mktemp(request.param)
    with running(nodes := TlsNodes(root, count, files=certificate(root, "node"))):
        yield ClusterUnderTest(nodes, kills)


class Database:
    """A PostgreSQL server in `home`, which listens only on a socket there. It refuses to run as root."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self._as_owner = ("setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups") * (os.getuid() == 0)
        if self._as_owner:
            shutil.chown(home, "postgres")
        programs = max(Path("/usr/lib/postgresql").glob("*/bin/postgres")).parent
        self._environment = {
            "PATH": f"{programs}:{os.environ['PATH']}",
            "PGDATA": str(home / "data"),
            "PGHOST": str(home),
            "PGBACKREST_CONFIG": str(home / "pgbackrest.conf"),
            "PGBACKREST_STANZA": "main",
            "PGBACKREST_REPO1_S3_KEY": KEY_ID,
            "PGBACKREST_REPO1_S3_KEY_SECRET": KEYS[KEY_ID],
        }

    def use(self, url: str, bucket: str) -> None:
        """Have pgBackRest use the node at this URL."""
        text = recipe("pgBackRest", bucket=bucket).replace("8443", url.rpartition(":")[2])
        text = text.replace("/etc/pgbackrest", str(self.home)) + OPTIONS.format(home=self.home)
        (self.home / "pgbackrest.conf").write_text(text)

    def run(self, *command: str) -> str:
        return run(*self._as_owner, *command, env=self._environment, cwd=self.home)

    def query(self, sql: str) -> str:
        return self.run("psql", "--tuples-only", "--no-align", "--command", sql, "postgres").strip()

    def add_rows(self, count: int) -> None:
        self.query(f"INSERT INTO rows (body) SELECT md5(random()::text) FROM generate_series(1, {count})")

    @contextmanager
    def running(self) -> Iterator[None]:
        archiving = "-c archive_mode=on -c archive_command='pgbackrest archive-push %p'"
        options = f"-k {self.home} -c listen_addresses= -c fsync=off {archiving}"
        try:
            self.run("pg_ctl", "start", "--timeout=600", "--log=server.log", "--options", options)
            yield
        finally:
            attempt(*self._as_owner, "pg_ctl", "stop", "--mode=immediate", env=self._environment, cwd=self.home)


@pytest.fixture
def database(place: ClusterUnderTest) -> Iterator[Database]:
    """Yield a database in a directory outside `tmp_path`, because the user postgres cannot enter `tmp_path`."""
    need("pg_ctlcluster=postgresql", "pgbackrest")
    with tempfile.TemporaryDirectory() as home:
        shutil.copy(place.nodes.root / "node.pem", Path(home, "ca.pem"))
        yield Database(Path(home))


def test_a_database_is_restored_to_its_last_archived_transaction(
    place: ClusterUnderTest, bucket: str, database: Database
) -> None:
    rows = 500 * SIZES.files
    database.run("initdb", "--no-sync", "--no-locale", "--wal-segsize=1")
    with place.midway(bucket, ["pgbackrest/backup/main/backup.info"], 3_000_000, tls=True) as url:
        database.use(url, bucket)
        with database.running():
            database.run("pgbackrest", "stanza-create")
            database.query("CREATE TABLE rows (id serial PRIMARY KEY, body text)")
            for kind in ("full", "full", "incr"):  # the second expires the first
                database.add_rows(rows)
                database.run("pgbackrest", "backup", f"--type={kind}")
            database.add_rows(rows)  # only the WAL archive has these
            database.run("pgbackrest", "check")
            written = database.query(DIGEST)
    manifests = [key for key in listed(place.client(), bucket) if key.endswith("/backup.manifest")]
    assert sorted(key.split("/")[-2][-1] for key in manifests) == ["F", "I"]

    node = (place.dead or place.living)[0]
    place.revive()
    database.use(f":{place.nodes.listener_ports[node, 'tls']}", bucket)
    shutil.rmtree(database.home / "data")
    database.run("pgbackrest", "restore")
    with database.running():
        wait_until(lambda: database.query("SELECT pg_is_in_recovery()") == "f", "it is still recovering", every_s=0.5)
        assert database.query(DIGEST) == written and written.startswith(f"{4 * rows}|")
