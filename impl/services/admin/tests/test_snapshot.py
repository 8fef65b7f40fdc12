"""A snapshot of truncated traces keeps exactly the events whose direct and indirect causes were all copied."""

import json
import tempfile
from pathlib import Path

from hypothesis import example, given
from hypothesis import strategies as st

from impl.services.admin.snapshot import cut_consistently

NODES = ("n1.1", "n2.1", "n3.1")
Node = st.sampled_from(NODES)


@given(st.lists(st.tuples(Node, Node), min_size=15, max_size=30), st.tuples(*[st.integers(0, 30)] * 3))
@example([("n3.1", "n3.1"), ("n3.1", "n2.1"), ("n2.1", "n1.1")], (9, 9, 0))  # one cut makes another necessary
def test_the_cut_is_the_largest_consistent_one(messages: list[tuple[str, str]], copied_at: tuple[int, ...]) -> None:
    start = '{"seq":1,"time_ms":0}\n'
    copies, expected = dict.fromkeys(NODES, start), dict.fromkeys(NODES, start)
    counts, has_past = dict.fromkeys(NODES, 1), dict.fromkeys(NODES, True)
    for time_ms, (sender, node) in enumerate(messages):
        line = json.dumps({"seq": counts[node] + 1, "time_ms": time_ms, "cause": [f"{sender}.{counts[sender]}"]}) + "\n"
        counts[node] += 1
        is_copied = time_ms < copied_at[NODES.index(node)]
        has_past[node] &= is_copied and has_past[sender]
        copies[node] += line * is_copied
        expected[node] += line * has_past[node]
    with tempfile.TemporaryDirectory() as directory:
        files = {node: Path(directory, f"{node}.ndjson") for node in NODES}
        for node, file in files.items():
            file.write_text(copies[node])
        cut_consistently(Path(directory), {file.name: len(start) for file in files.values()})
        assert {node: file.read_text() for node, file in files.items()} == expected
