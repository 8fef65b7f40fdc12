"""The hot tier's engine against a list of entries. `tracegen sim --target log-tier` crashes it after every write."""

import random
import tempfile
from contextlib import closing, suppress
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from impl.components.logtier.hot.engine import HotEngine, LogRow
from impl.components.logtier.hot.files import Corrupt, RealFiles
from impl.components.logtier.hot.pager import PageLayout
from impl.storage.tests.engines import QUICK

SMALL = PageLayout(page_bytes=256, file_pages=3, pool_bytes=1024, segment_bytes=1500)
KEYS = ("a", "a/b", "b", "é")
entries = st.lists(st.tuples(st.sampled_from(KEYS), st.sampled_from((0, 10, 700))), min_size=1, max_size=4)
steps = st.lists(st.one_of(entries, st.sampled_from(("purge", "keep", "checkpoint", "restart"))), max_size=20)


def newest(log: list[LogRow], key: str, at: int) -> LogRow | None:
    return next((row for row in reversed(log[:at]) if row.key == key), None)


@settings(max_examples=60, deadline=None)
@given(steps, st.randoms(use_true_random=True))
def test_a_read_returns_the_exact_entry_unless_it_was_purged(
    steps: list[list[tuple[str, int]] | str], rng: random.Random
) -> None:
    log: list[LogRow] = []
    with tempfile.TemporaryDirectory(dir=QUICK) as directory, closing(RealFiles(Path(directory))) as files:
        engine = HotEngine(files, SMALL)
        for step in steps:
            purged = engine.state.purged
            if step == "purge":
                engine.purge(archived := rng.randint(purged, len(log)), 0, lambda key: key == "b")
                assert engine.state.purged == archived
            elif step == "keep":
                looked_at = rng.randint(0, purged)
                engine.keep([row for key in KEYS if (row := newest(log, key, looked_at))], looked_at)
            elif step == "checkpoint":
                engine.pager.checkpoint()
            elif step == "restart":
                engine = HotEngine(files, SMALL)
            elif isinstance(step, list):
                log += [
                    LogRow(key, seq, seq, rng.randbytes(size)) for seq, (key, size) in enumerate(step, len(log) + 1)
                ]
                engine.apply(log)
            assert engine.pager.pool.size_bytes <= SMALL.pool_bytes
            assert engine.read("b", len(log)) == newest(log, "b", len(log))
            at = rng.randint(0, len(log))
            for key in KEYS:
                found, exact = engine.read(key, at), newest(log, key, at)
                assert found == exact or (found is None and exact is not None and exact.seq <= engine.state.purged)
            assert list(engine.scan("a", "", at)) == list(filter(None, (engine.read(key, at) for key in KEYS[:2])))


def test_a_gap_in_the_sequence_numbers_is_refused(tmp_path: Path) -> None:
    with closing(RealFiles(tmp_path)) as files, pytest.raises(ValueError, match="entry 3 arrived instead of 2"):
        HotEngine(files, SMALL).apply([LogRow("a", 1, 1, b""), LogRow("a", 3, 3, b"")])


def test_the_disk_is_bounded_while_entries_are_purged(tmp_path: Path) -> None:
    with closing(RealFiles(tmp_path)) as files:
        engine = HotEngine(files, PageLayout(page_bytes=4096, file_pages=4, segment_bytes=16_384))
        for seq in range(1, 60):
            engine.apply([LogRow("a", seq, seq, random.Random(seq).randbytes(10_000))])
            engine.purge(seq, 20_000, lambda key: False)
        assert sum(map(files.size_bytes, files.names())) < 150_000


@pytest.mark.parametrize("kind", ["wal", "pages", "checkpoint"])
def test_a_flipped_bit_is_noticed_or_leaves_an_earlier_state(kind: str) -> None:
    rng, noticed = random.Random(kind), 0
    log = [LogRow(KEYS[seq % 4], seq, seq, rng.randbytes(200)) for seq in range(1, 13)]
    for _ in range(30):
        with tempfile.TemporaryDirectory(dir=QUICK) as directory, closing(RealFiles(Path(directory))) as files:
            engine = HotEngine(files, SMALL)
            for row in log:
                engine.apply([row])
                if row.seq in (4, 8):
                    engine.pager.checkpoint()
            name = rng.choice([name for name in files.names() if name.startswith(kind)])
            offset = rng.randrange(files.size_bytes(name))
            files.write(name, offset, bytes([files.read(name, offset, 1)[0] ^ 1 << rng.randrange(8)]))
            noticed += 1
            with suppress(Corrupt):
                engine = HotEngine(files, SMALL)
                assert list(engine.entries(0, engine.state.applied)) == log[: max(engine.state.applied, 8)]
                noticed -= 1
    assert bool(noticed) == (kind != "checkpoint"), "only a checkpoint has a second copy"
