"""An object's summary contains exactly the attributes that listings show."""

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from impl.api.s3.wire.checksums import Algorithm, ChecksumType
from impl.api.s3.wire.metadata import as_listed
from impl.base.model import Attributes
from impl.base.summary import CHECKSUM_TYPE, STORAGE_CLASS, abridged_head, attributes_in, summary_of
from impl.storage.tests.rig import head

pairs = st.one_of(
    st.tuples(st.sampled_from([algorithm.header for algorithm in Algorithm]), st.sampled_from(("AAAA==", "BBBB==-3"))),
    st.tuples(st.just(CHECKSUM_TYPE), st.sampled_from([kind.value for kind in ChecksumType])),
    st.tuples(st.just(STORAGE_CLASS), st.sampled_from(("STANDARD_IA", "GLACIER_IR"))),
    st.tuples(st.sampled_from(("x-amz-meta-note", ":envelope")), st.just("private")),
)


@given(st.lists(pairs, max_size=4).map(tuple))
def test_a_summary_and_its_head_give_the_same_list_entry(attributes: Attributes) -> None:
    summary = summary_of("key", replace(head(1, None), attributes=attributes))
    assert as_listed(attributes_in(summary.labels)) == as_listed(attributes)
    assert "private" not in summary.labels and "AAAA" not in summary.labels
    assert summary_of("key", abridged_head(summary)) == summary
