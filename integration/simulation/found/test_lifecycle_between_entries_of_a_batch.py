import pytest
from tracegen.amberio.search.regression import replay_seed


@pytest.mark.deep
def test_no_batch_is_drawn_whose_result_depends_on_when_a_lifecycle_rule_runs() -> None:
    replay_seed("narrow", 703536366)
