"""The right behaviour for the known defects of the reference model. Each `reason` is a heading in the known issues."""

import pytest

from tracegen.amberio.search.regression import replay_seed

pytestmark = pytest.mark.gate


@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="A batch delete under lifecycle rules can fail the reference model"
)
def test_the_model_predicts_a_batch_that_deletes_versions_which_are_due_to_expire() -> None:
    replay_seed("narrow", 703536366)
