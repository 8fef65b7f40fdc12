"""A scan of a run in the log tier reads only the blocks that it needs."""

from hypothesis import given
from hypothesis import strategies as st

from impl.components.logtier.cold.runs import Builder, index_of, rows_of
from impl.components.logtier.hot.engine import LogRow


@given(st.lists(st.sampled_from("aaaaaaabccccd"), min_size=40), st.integers(0, 60), st.integers(1, 120))
def test_a_scan_finds_the_newest_rows_without_reading_each_history(keys: list[str], at: int, block_bytes: int) -> None:
    rows = [LogRow(key, seq, 0, b"") for key, seq in sorted((key, seq) for seq, key in enumerate(keys, 1))]
    builder = Builder(block_bytes)
    content = builder.add(rows)
    blocks = index_of(builder.finish(), "run").blocks_at("", None, at)
    read = [row for block in blocks for row in rows_of(content[block.start : block.end], "run")]
    assert {row.key: row for row in read if row.seq <= at} == {row.key: row for row in rows if row.seq <= at}
    assert len(blocks) <= 2 * len(set(keys))
