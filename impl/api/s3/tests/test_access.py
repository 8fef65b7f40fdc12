"""Operations need only permissions that policies support, for the resource type that they apply to."""

import pytest

from impl.access.names import ON_BUCKETS, ON_OBJECTS, action_on
from impl.api.s3.access import OF_ANY_KEY, OF_EACH
from impl.api.s3.operations import OPERATIONS, S3Operation


@pytest.mark.parametrize("row", OPERATIONS, ids=lambda row: row.name)
def test_an_operation_needs_an_action_that_policies_know(row: S3Operation) -> None:
    about = row.place[1]
    if row.action in (OF_EACH, OF_ANY_KEY):
        assert about in ("service", "bucket")
    else:
        assert row.action in (ON_OBJECTS if about == "object" or row.name == "PostObject" else ON_BUCKETS)


@pytest.mark.parametrize("action", sorted({row.action for row in OPERATIONS} & ON_OBJECTS))
def test_a_request_for_a_version_needs_the_version_specific_action_if_there_is_one(action: str) -> None:
    of_version = action.replace("Object", "ObjectVersion")
    assert action_on(action, None) == action
    assert action_on(action, "null") == (of_version if of_version in ON_OBJECTS else action)
