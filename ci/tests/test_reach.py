"""The server's tables of operations drive the generator, and `make reach` counts only what has happened."""

import pytest

from ci.reach import TABLES, operation_lines
from tracegen.amberio.model.request import RULES
from tracegen.amberio.sequences.draws.draw import DRAWS
from tracegen.amberio.sequences.features import FEATURES

pytestmark = pytest.mark.gate


@pytest.mark.parametrize("table", TABLES)
def test_every_operation_of_the_server_has_a_rule_and_is_drawn(table: str) -> None:
    assert [name for name in TABLES[table] if name not in RULES or name not in DRAWS] == []


def test_every_draw_belongs_to_a_feature_that_exists() -> None:
    assert {each.feature for each in DRAWS.values()} <= {"", *FEATURES}


def test_an_operation_that_only_failed_has_neither_succeeded_nor_been_denied() -> None:
    errors = {("s3:DeleteBucket", "403 AccessDenied"), ("s3:GetObject", "404 NoSuchKey")}
    succeeded, denied = (line for line in operation_lines({"s3:CreateBucket"}, errors) if line.startswith("S3"))
    assert " 1 of " in succeeded and "s3:CreateBucket," not in succeeded
    assert " 1 of " in denied and "s3:DeleteBucket," not in denied
