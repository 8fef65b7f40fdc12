"""The server's tables of operations drive the generator, and `make reach` counts only what has happened."""

import pytest
from tracegen.amberio.sequences.directed import DirectedGenerator, directed_setup
from tracegen.amberio.sequences.goals import DENIED, EXCEPTIONS, SUCCEEDS, TABLES, Goal, all_goals, reached_by

from tracegen.amberio.model.request import RULES
from tracegen.amberio.model.steps import Step
from tracegen.amberio.sequences.draws.draw import DRAWS
from tracegen.amberio.sequences.features import FEATURES, Setup
from tracegen.amberio.sequences.run import run_sequence

pytestmark = pytest.mark.gate


@pytest.mark.parametrize("table", TABLES)
def test_every_operation_of_the_server_has_a_rule_and_is_drawn(table: str) -> None:
    assert [name for name in TABLES[table] if name not in RULES or name not in DRAWS] == []


def test_every_draw_belongs_to_a_feature_that_exists() -> None:
    assert {each.feature for each in DRAWS.values()} <= {"", *FEATURES}


def test_every_goal_in_the_list_of_exceptions_exists() -> None:
    assert set().union(*EXCEPTIONS.values()).difference(*all_goals().values()) == set()


def test_a_feature_that_no_step_uses_is_not_reached() -> None:
    steps = [
        Step(1, "alice", "s3:CreateBucket", Bucket="photos"),
        Step(2, "bob", "s3:DeleteBucket", Bucket="photos"),
        Step(3, "alice", "s3:GetObject", Bucket="photos", Key="a"),
    ]
    reached = set(reached_by(run_sequence(Setup(1, 1, ("tags", "uploads")), steps), {}))
    assert {Goal("s3:CreateBucket", SUCCEEDS), Goal("s3:DeleteBucket", DENIED)} <= reached
    assert reached.isdisjoint([Goal("tags", "uploads"), Goal("s3:GetObject", SUCCEEDS), Goal("s3:GetObject", DENIED)])


def test_a_directed_setup_has_the_nodes_and_features_that_its_goal_needs() -> None:
    setup = directed_setup({Goal("operator:ReplaceNode", "eviction")}, seed=1)
    assert setup.nodes >= 3 and {"membership", "archive", "eviction"} <= set(setup.features)


def test_a_directed_sequence_reaches_goals_that_are_rarely_drawn() -> None:
    goals = {Goal("iam:DetachGroupPolicy", SUCCEEDS), Goal("iam:DeleteGroup", DENIED), Goal("operator:Drain", "cors")}
    generator = DirectedGenerator(setup := Setup.named(1, 1, "groups,managed_policies,administration,cors"), goals)
    assert goals <= set(reached_by(run_sequence(setup, generator), generator.used))


@pytest.mark.parametrize("seed", [7, 8, 9])
def test_a_directed_sequence_finds_the_request_that_an_operation_needs_first(seed: int) -> None:
    goal = Goal("s3:RestoreObject", SUCCEEDS)
    generator = DirectedGenerator(setup := Setup.named(seed, 1, "lifecycle,eviction"), {goal})
    assert goal in set(reached_by(run_sequence(setup, generator), generator.used))
