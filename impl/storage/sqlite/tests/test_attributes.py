"""The attributes of an object are stored and read back with its head."""

from pathlib import Path

from hypothesis import given
from hypothesis import strategies as st

from impl.base.model import Ballot, Register
from impl.protocol.change import apply
from impl.protocol.operations import Delete, Put
from impl.storage.sqlite import database
from impl.storage.sqlite.rows import PUT, row_of
from impl.storage.tests.rig import view_of

PAIRS = st.lists(st.tuples(st.text(max_size=20), st.text(max_size=20)), max_size=4).map(tuple)


def test_attributes_come_back_with_and_without_an_inline_body(tmp_path: Path) -> None:
    connection = database.open_database(tmp_path / "registers.sqlite")
    for number, body in enumerate((b"hello", None)):
        change = Put("w", etag="e", body=body, attributes=(("x-amz-meta-a", "é"),))
        register = Register(Ballot(1, "n1"), Ballot(1, "n1"), apply(change, None).head)
        with connection:
            connection.executemany(PUT, [row_of(f"p{number}", 0, register)])
        assert view_of(connection).read_all([f"p{number}"]) == {f"p{number}": register}
    connection.close()


@given(PAIRS)
def test_a_tombstone_and_the_next_write_forget_the_attributes_before(pairs: tuple[tuple[str, str], ...]) -> None:
    first = apply(Put("w1", etag="e", attributes=pairs), None).head
    assert first is not None and first.attributes == pairs
    for following in (Put("w2", etag="f"), Delete("w3")):
        head = apply(following, first).head
        assert head is not None and head.attributes == ()
