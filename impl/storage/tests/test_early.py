"""The values of the early formats become today's, and the engine `files` converts them through any crash."""

import itertools
import json
from contextlib import closing, suppress
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from impl.base.environment import RealDisk
from impl.base.errors import AmberioError, Damaged
from impl.base.model import NOTHING_AFTER, ORIGIN_ETAG, Applied, Ballot, Head, Quarantine, Register, vacant
from impl.config.tiers import ArchiveSettings, ModeRule
from impl.protocol.membership import Membership, Placement
from impl.protocol.tiering import may_evict
from impl.storage import early
from impl.storage.disk_labels import DiskEntry
from impl.storage.engine import CorruptRows, Engine, UnsupportedFormat
from impl.storage.engines import EngineOptions, open_engine
from impl.storage.files import name_of
from impl.storage.keyvalue import convert
from impl.storage.keyvalue.records import Digest, checksum_of, hash_of, pack
from impl.storage.memory import MemoryQuota
from impl.storage.tests.power import PoweredFiles, Trouble

ARCHIVE = ArchiveSettings(
    kind="directory", directory=Path("/archive"), mode="write_back", rules=(ModeRule(prefix="local/", mode="none"),)
)
ORIGIN = early.origin_id(ARCHIVE)
BALLOT = Ballot(3, "n1")
PATHS = ("a", "b", "c", "local/d", "local/e")


def written(generation: int = 1, body: bytes = b"meow", first_id: str = "w") -> Head:
    recent = tuple(Applied(first_id if at == 1 else "w", at, "e", len(body), False) for at in range(1, generation + 1))
    return Head(generation, False, "e", len(body), "", 5, body, (), recent)


def converted(path: str, head: Head | None, archive: ArchiveSettings = ARCHIVE, archived: int = 0) -> Register:
    return early.register(path, Register(BALLOT, BALLOT, head, archived), archive)


@pytest.mark.parametrize("path", ["shipped", "local/on-demand"])
def test_replicas_with_different_records_of_shipments_get_the_same_head(path: str) -> None:
    assert len({converted(path, written(2), archived=archived).head for archived in range(3)}) == 1


def test_only_an_object_whose_mode_ships_it_gets_the_origin() -> None:
    origins = [converted(path, written()).origin for path in ("shipped", "local/kept", "/c/system")]
    assert origins == [ORIGIN, "", ""]
    assert converted("shipped", written(2), early.NO_ARCHIVE).head == written(2)
    assert converted("shipped", vacant(4)).head == vacant(4)


def test_an_overwritten_object_is_not_evicted_before_its_shipment_is_finalized() -> None:
    register = converted("shipped", written(2), archived=2)
    assert not may_evict(register) and may_evict(replace(register, is_finalized=True))


@pytest.mark.parametrize("archive", [ARCHIVE, early.NO_ARCHIVE])
def test_an_import_names_its_origin_and_its_etag_there_in_any_mode(archive: ArchiveSettings) -> None:
    imported = replace(written(), is_imported=True, body=None, attributes=((ORIGIN_ETAG, "theirs"),))
    head = converted("local/found", imported, archive).head
    assert head is not None and (head.origin, head.origin_etag) == (early.origin_id(archive), "theirs")


def test_an_unshipped_overwrite_of_an_import_may_replace_the_imported_object() -> None:
    head = converted("shipped", written(2, first_id="import-theirs")).head
    assert head is not None and head.origin_etag == "theirs"


def test_a_membership_that_was_still_rebalancing_stays_unstable() -> None:
    membership = Membership(2, (), 3, 2, Placement(3, 2, b""), is_stable=False)
    old = msgspec.msgpack.encode(membership).replace(b"\xa9is_stable", b"\xaais_settled")
    head = converted("/membership", written(body=old)).head
    assert head is not None and head.body == early.membership(old) == msgspec.msgpack.encode(membership)


@pytest.mark.parametrize("path", ["/b/bucket", "/o/bucket/key", "/membership"])
def test_a_body_that_cannot_be_read_is_kept(path: str) -> None:
    assert converted(path, written(body=b"\xc1 what?")).head == written(body=b"\xc1 what?")


def early_records() -> dict[str, bytes]:
    """Return the records of a store in format 1, with the field names of the release that wrote it."""
    ballot = {"round": 3, "node": "n1"}
    applied = {"write_id": "w", "generation": 1, "etag": "e", "size_bytes": 4, "deleted": False}
    head = {"generation": 1, "deleted": False, "etag": "e", "size_bytes": 4, "content_type": "", "updated_at_ms": 5}
    register = {"promised": ballot, "accepted": ballot, "head": head | {"body": None, "parts": [], "recent": [applied]}}
    states: dict[str, dict[str, object]] = {
        "b": {"archived": 1, "is_settled": True},
        "c": {"set_aside": {"reason": "too long", "since_ms": 9}},
        "local/d": {"archived": 1},
    }
    node = {"numbers": {"life": 2, "mark": 7}, "lives": {"n2": 3}, "behind": [4]}
    found = {
        "node": pack("node", node | {"disks": [{"disk": 1, "node_id": "n1", "weight": 1.0, "life": 2}]}),
        "imported/0/e/a": pack("imported/0/e/a", "digest"),
    }
    for path in PATHS:
        stored = {"slot": 1, "register": register | states.get(path, {}), "has_body": True}
        found[f"registers/{path}"] = pack(f"registers/{path}", stored, b"meow")
    keys = values = 0
    for key, value in found.items():
        keys, values = keys ^ hash_of(key), values ^ checksum_of(value)
    return found | {"digest": pack("digest", Digest(1, keys, values))}


def write_store(directory: Path, found: dict[str, bytes], disk: RealDisk | None = None) -> None:
    disk = disk or RealDisk()
    disk.write_durably(directory / "files" / "checkpoint", [pack("checkpoint", 1)])
    for key, value in found.items():
        disk.write_durably(directory / "files" / "records" / name_of(key), [value])


def files(directory: Path, disk: RealDisk | None = None, may_migrate: bool = True) -> Engine:
    options = EngineOptions(disk or RealDisk(), MemoryQuota(0), may_migrate, archive=ARCHIVE)
    return open_engine("files", directory, options)


def assert_converted(engine: Engine) -> None:
    shipped = replace(written(), origin=ORIGIN)
    assert engine.read_all(PATHS) == {
        "a": Register(BALLOT, BALLOT, shipped),
        "b": Register(BALLOT, BALLOT, shipped, 1, True),
        "c": Register(BALLOT, BALLOT, shipped, quarantined=Quarantine("too long", 9)),
        "local/d": Register(BALLOT, BALLOT, written(), 1),
        "local/e": Register(BALLOT, BALLOT, written()),
    }
    assert [each.path for each in engine.unshipped(NOTHING_AFTER, 10)] == ["a"]
    state = engine.state()
    assert state.numbers == {"disk_generation": 2, "watermark": 7, early.UNASSIGNED: 1}
    assert (state.disk_generations, state.behind, state.disks) == (
        {"n2": 3},
        frozenset({4}),
        (DiskEntry(1, "n1", 1.0, 2),),
    )


def test_a_store_of_format_1_is_converted_once(tmp_path: Path) -> None:
    write_store(tmp_path, early_records())
    for _ in range(2):
        with closing(files(tmp_path)) as engine:
            assert_converted(engine)
    digest = json.loads((tmp_path / "files/records/digest.rec").read_bytes().splitlines()[1])
    assert digest["format"] == convert.CONVERTED_FORMAT


@pytest.mark.deep
@pytest.mark.parametrize("trouble", ["kill", "power cut"])
def test_a_crash_at_any_write_of_a_conversion_loses_nothing(
    tmp_path: Path, trouble: Trouble, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(convert, "BATCH_KEYS", 2)
    for after_writes in itertools.count(1):
        (directory := tmp_path / str(after_writes)).mkdir()
        with closing(PoweredFiles(directory)) as disk:
            write_store(directory, early_records(), disk)
            disk.inject(trouble, after_writes, seed=after_writes)
            with suppress(AmberioError):
                files(directory, disk).abandon()
            is_over = not disk.is_dead
            disk.start_again()
            with closing(files(directory, disk)) as engine:
                assert_converted(engine)
        if is_over:
            break
    assert after_writes > 20


def test_a_corrupt_record_keeps_its_bytes_through_a_conversion(tmp_path: Path) -> None:
    found = early_records()
    write_store(tmp_path, found | {"registers/a": found["registers/a"] + b"!"})
    with closing(files(tmp_path)) as engine, pytest.raises(CorruptRows):
        engine.read_all(["a"])
    assert (tmp_path / "files/records/registers/a.rec").read_bytes() == found["registers/a"] + b"!"


def test_a_conversion_does_not_hide_a_missing_record(tmp_path: Path) -> None:
    write_store(tmp_path, {key: value for key, value in early_records().items() if key != "registers/a"})
    with pytest.raises(Damaged, match="a record is missing"):
        files(tmp_path)


def test_format_1_is_left_alone_unless_migration_is_allowed(tmp_path: Path) -> None:
    write_store(tmp_path, found := early_records())
    with pytest.raises(UnsupportedFormat, match=r"has format 1, .* without --no-migrate"):
        files(tmp_path, may_migrate=False)
    assert {key: (tmp_path / "files/records" / name_of(key)).read_bytes() for key in found} == found
