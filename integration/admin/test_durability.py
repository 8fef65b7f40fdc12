"""`amberio durability` finds out by reading: whatever kind of stored data is destroyed, its report says so."""

import random
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple, cast

import pyarrow
import pytest
from pyiceberg.catalog.rest import RestCatalog

from impl.node.membership.kinds import KINDS, DataKind
from integration.support import presets
from integration.support.cluster import Nodes, read_files, running, wait_until
from integration.support.logged import Logged, log_in_etcd
from integration.support.registries import ask_etcd

pytestmark = pytest.mark.gate


@dataclass
class Everything(Logged):
    """A cluster with every kind of data. With the engine `files`, each row is a file that a test can find."""

    secret: str = "the right master key"

    def sections(self) -> dict[str, object]:
        rules = [{"prefix": "plain/archived", "mode": "write_through"}]
        archive = {"archive_type": "directory", "directory": {"path": str(self.root / "archive")}, "mode": "none"}
        return super().sections() | {
            "archive": archive | {"rules": rules, "evict": True},
            "cache": {"size_bytes": 1},
            "storage": {"engine": "files"},
            "bodies": {"rules": [{"prefix": "plain/coded", "rs": {"k": 2, "m": 1}}]},
            "encryption": {"keys": [{"name": "payroll", "secret": self.secret}]},
        }

    def write(self, path: str, body: bytes) -> None:
        assert self.request(f"PUT /{path}", body).status == 200

    def holding(self, pattern: str, marker: bytes) -> dict[Path, bytes]:
        """Return the contents of the files that match a glob pattern and contain the marker."""
        files = read_files(self.root, pattern).items()
        return {file: content for file, content in files if marker in content and file.suffix != ".tmp"}

    def report(self, *path: str) -> tuple[int, set[str]]:
        """Return the exit code of `amberio durability`, and the kinds of data that are damaged or unchecked."""
        ended = self.amberio("durability", *path, "--json")
        return ended.code, {kind for kind, of in ended.json["kinds"].items() if of["damaged"] or of["unchecked"]}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Everything]:
    root = tmp_path_factory.mktemp("durability")
    with log_in_etcd(root) as log, ExitStack() as stack:
        log |= {"low_water_mark": "manual", "fanout": 64}
        made = Everything(root, 3, replication={"total_slots": 16}, healing={"enabled": False}, settings=log)
        made.limits = {"cache_bytes": 1}  # A corrupt row that is still in memory is rewritten, and so is not lost.
        stack.enter_context(running(made))
        for bucket in ("plain", "versioned", "logged"):
            wait_until(lambda bucket=bucket: made.request(f"PUT /{bucket}").status == 200)  # type: ignore[misc]
        made.client().put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
        made.json("cluster", "heal")  # nodes write their first records as soon as a quorum is connected
        yield made


def small(nodes: Everything, path: str, marker: bytes) -> None:
    nodes.write(path, marker)


def large(nodes: Everything, path: str, marker: bytes) -> None:
    nodes.write(path, marker * 4096)


def older(nodes: Everything, path: str, marker: bytes) -> None:
    large(nodes, path, marker)
    nodes.request(f"DELETE /{path}")


def evicted(nodes: Everything, path: str, marker: bytes) -> None:
    large(nodes, path, marker)
    wait_until(lambda: not nodes.holding(PARTS, marker))


def uploading(nodes: Everything, path: str, marker: bytes) -> None:
    s3, at = nodes.client(), {"Bucket": "plain", "Key": path.partition("/")[2]}
    s3.upload_part(**at, UploadId=s3.create_multipart_upload(**at)["UploadId"], PartNumber=1, Body=marker * 4096)


def volume(nodes: Everything, name: str, marker: bytes) -> None:
    (nodes.root / "image").write_bytes(marker * 32768)
    nodes.json("volumes", "import", name, nodes.root / "image")


def tagged(nodes: Everything, bucket: str, marker: bytes) -> None:
    nodes.client().put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": [{"Key": "a", "Value": marker.decode()}]})


def shipped(nodes: Everything, path: str, marker: bytes) -> None:
    nodes.write(path, random.randbytes(20_000) + marker)  # which compression leaves as it is
    nodes.json("log", "release", nodes.status()["last"])
    nodes.await_shipped()


@contextmanager
def replaced(files: dict[Path, bytes], by: Callable[[bytes], bytes] | None) -> Iterator[None]:
    """Transform the files' contents with `by` for the duration of the block, or remove the files if `by` is None."""
    for file, content in files.items():
        if by is None:
            file.rename(file.with_name("away"))
        else:
            file.write_bytes(by(content))
    try:
        yield
    finally:
        for file, content in files.items():
            if by is None:
                file.with_name("away").rename(file)
            else:
                file.write_bytes(content)


def zeros(content: bytes) -> bytes:
    return bytes(len(content))


def half(content: bytes) -> bytes:
    return content[: len(content) // 2]


class Case(NamedTuple):
    """A way to store and then destroy some kinds of data.

    `store` writes a marker under `name`. The marker then appears in `copies` files that match the pattern `files`.
    `damage` transforms the contents of those files; None removes them.
    """

    kinds: set[DataKind]
    store: Callable[[Everything, str, bytes], None]
    name: str
    files: str
    copies: int
    damage: Callable[[bytes], bytes] | None


ROWS, PARTS, SHARDS = "disks/*/files/records/**/*", "disks/*/slots/*/parts/*", "disks/*/slots/*/shards/*.[01]"
ARCHIVE = "archive/**/*"
CASES = (
    # rows first: once the cache is over its limit, eviction reads them into memory
    Case({"system"}, tagged, "plain", ROWS, 3, zeros),
    Case({"objects"}, small, "plain/inline", ROWS, 3, zeros),
    Case({"objects"}, large, "plain/zeroed", PARTS, 3, zeros),
    Case({"objects"}, older, "versioned/older", PARTS, 3, half),
    Case({"shards"}, large, "plain/coded-zeroed", SHARDS, 2, zeros),
    Case({"shards"}, large, "plain/coded-cut", SHARDS, 2, half),
    Case({"origin"}, small, "plain/archived-inline", ARCHIVE, 1, None),
    Case({"origin", "objects"}, evicted, "plain/archived-gone", ARCHIVE, 1, None),
    Case({"origin", "objects"}, evicted, "plain/archived-cut", ARCHIVE, 1, half),
    Case({"uploads"}, uploading, "plain/upload", PARTS, 3, zeros),
    Case({"shards"}, uploading, "plain/coded-upload", SHARDS, 2, zeros),
    Case({"volumes"}, volume, "disk", PARTS, 3, zeros),
    Case({"log"}, shipped, "logged/cold", ARCHIVE, 1, half),
)


def test_every_kind_is_reported_and_has_a_case(nodes: Everything) -> None:
    tested = {"keys", "tables", *(kind for case in CASES for kind in case.kinds)}
    assert set(nodes.amberio("durability", "--json").json["kinds"]) == set(KINDS) == tested


@pytest.mark.deep
@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_destroyed_data_is_reported(nodes: Everything, case: Case) -> None:
    marker = random.randbytes(16).hex().encode()
    case.store(nodes, case.name, marker)
    wait_until(lambda: len(nodes.holding(case.files, marker)) >= case.copies and nodes.report() == (0, set()))
    if case.files == ROWS:  # A node always keeps its latest row in memory.
        nodes.write("plain/latest", other := marker[::-1])
        wait_until(lambda: len(nodes.holding(ROWS, other)) == len(nodes.names))
    with replaced(nodes.holding(case.files, marker), case.damage):
        code, kinds = nodes.report()
        assert code == 1 and kinds - {"keys"} == case.kinds  # the keys of what cannot be listed are not checked
        if case.files != ROWS and case.store not in (uploading, volume):
            assert nodes.report(case.name)[0] == 1
        for node in nodes.names if case.files == ROWS else ():  # The nodes must forget that the row is lost.
            nodes.kill(node)
    if case.files == ROWS:
        nodes.start()
        nodes.json("cluster", "heal")


@pytest.mark.deep
def test_the_loss_of_any_file_that_a_table_needs_is_reported(tmp_path: Path) -> None:
    with running(node := Nodes(tmp_path, 1, preset=presets.CLOSED, replication={"total_slots": 4})):

        def totals() -> tuple[int, int, int]:
            ended = node.amberio("durability", "--json")
            return ended.code, ended.json["kinds"]["tables"]["total"], ended.json["kinds"]["tables"]["damaged"]

        (s3 := node.client(key="AKIAROOT")).create_bucket(Bucket="lake")
        storage = {"s3.endpoint": node.url(), "s3.region": "us-east-1"}
        storage |= {"s3.access-key-id": "AKIAROOT", "s3.secret-access-key": "AKIAROOT-secret"}
        url, credential = f"{node.url()}/iceberg", "AKIAROOT:AKIAROOT-secret"
        oauth = {"credential": credential, "oauth2-server-uri": f"{url}/v1/oauth/tokens"}
        (catalog := RestCatalog("lake", uri=url, warehouse="lake", **oauth, **storage)).create_namespace("db")
        rows = pyarrow.table({"id": [1]})
        (table := catalog.create_table("db.t", rows.schema)).append(rows)
        s3.delete_object(Bucket="lake", Key=table.metadata.metadata_log[0].metadata_file.removeprefix("s3://lake/"))
        s3.put_object(Bucket="lake", Key="delta/rows.parquet", Body=b"rows")
        s3.put_object(Bucket="lake", Key=f"delta/_delta_log/{0:020}.json", Body=b'{"add": {"path": "rows.parquet"}}')
        node.json("sharing", "shares", "create", "partners")
        node.json("sharing", "shares", "add", "partners", "db.delta", "s3://lake/delta")
        assert totals() == (0, 2, 0)
        keys = [each["Key"] for each in s3.list_objects_v2(Bucket="lake")["Contents"]]
        assert len(keys) == 6, "metadata, manifest list, manifest and rows, and the Delta table's log and rows"
        for key in keys:
            body = s3.get_object(Bucket="lake", Key=key)["Body"].read()
            s3.delete_object(Bucket="lake", Key=key)
            assert totals() == (1, 2, 1), key
            s3.put_object(Bucket="lake", Key=key, Body=body)
        s3.put_object(Bucket="lake", Key=f"delta/_delta_log/{1:020}.json", Body=b'{"add": {"path": "s3://far/rows"}}')
        assert totals() == (2, 2, 0)


def test_an_entry_that_the_log_has_lost_is_reported(nodes: Everything) -> None:
    small(nodes, "logged/hot", b"not released")
    (endpoint,) = cast(Any, nodes.settings["etcd"])["endpoints"]
    prefix = b"/amberio-log/log/batches"
    deleted = ask_etcd(endpoint, "kv/deleterange", key=prefix, range_end=prefix + b"0", prev_kv=True)["prev_kvs"]
    try:
        code, kinds = nodes.report()
        assert code == 1 and "log" in kinds
    finally:
        for each in deleted:
            ask_etcd(endpoint, "kv/put", key=each["key"], value=each["value"])
    wait_until(lambda: nodes.report() == (0, set()))


def test_an_object_whose_master_key_is_gone_is_reported(nodes: Everything) -> None:
    nodes.client().put_object(Bucket="plain", Key="secret", ServerSideEncryption="aws:kms", SSEKMSKeyId="payroll")
    for secret, expected in (("another master key", (1, {"keys"})), (nodes.secret, (0, set[str]()))):
        nodes.secret = secret
        nodes.config("n1")
        assert nodes.amberio("cluster", "reload").code == expected[0]
        assert nodes.report() == nodes.report("plain/secret") == expected
        nodes.wait_for("degraded" if expected[0] else "healthy")


def test_the_key_of_an_unfinished_upload_is_not_reported_as_damaged(nodes: Everything) -> None:
    s3, at = nodes.client(), {"Bucket": "plain", "Key": "unfinished/upload"}
    upload = s3.create_multipart_upload(**at, ServerSideEncryption="AES256")
    assert nodes.report() == (0, set())
    s3.abort_multipart_upload(**at, UploadId=upload["UploadId"])


def test_a_prefix_is_no_object_and_is_not_called_safe(nodes: Everything) -> None:
    assert {nodes.amberio("durability", path).code for path in ("plain/", "nothing/", "logged/nothing", "")} == {2}


@pytest.mark.deep
def test_heal_ships_what_the_origin_has_lost_and_a_loss_degrades_the_cluster(nodes: Everything) -> None:
    marker = random.randbytes(16).hex().encode()
    small(nodes, "plain/archived-again", marker)
    evicted(nodes, "plain/archived-lost", marker)
    for file in nodes.holding(ARCHIVE, marker):
        file.unlink()
    assert nodes.amberio("cluster", "heal").code == nodes.amberio("cluster", "status").code == 1
    assert nodes.report("plain/archived-again") == (0, set())
    nodes.request("DELETE /plain/archived-lost")
    assert nodes.amberio("cluster", "heal").code == 0
    nodes.wait_for("healthy")


@pytest.mark.deep
def test_nothing_is_claimed_of_an_origin_that_cannot_be_read(nodes: Everything) -> None:
    evicted(nodes, "plain/archived-unknown", random.randbytes(16).hex().encode())
    with replaced({nodes.root / "archive": b""}, None):
        ended = nodes.amberio("durability", "plain/archived-unknown")
    assert ended.code == 2 and "NOT CHECKED" in ended.out and "survives" not in ended.out


def test_no_backup_of_a_volume_is_built_on_one_that_cannot_be_restored(nodes: Everything) -> None:
    volume(nodes, "saved", b"1")
    for day in ("monday", "tuesday"):
        nodes.json("volumes", "snapshots", "create", f"saved@{day}")
    nodes.json("volumes", "snapshots", "backup", "saved@monday", "s3://plain/saved")
    delta = nodes.client().list_objects_v2(Bucket="plain", Prefix="saved/")["Contents"][0]["Key"]
    nodes.request(f"DELETE /plain/{delta}")
    ended = nodes.amberio("volumes", "snapshots", "backup", "saved@tuesday", "s3://plain/saved", "--since", "monday")
    assert ended.code == 2 and delta in ended.err
