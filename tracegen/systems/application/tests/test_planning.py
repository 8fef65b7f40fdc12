"""The names of requests, the text of schedules, and the order of the search."""

import uuid
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from checker.systems.bucket.log import Invoke, Reply, Request
from tracegen.core.errors import HarnessError
from tracegen.faults.s3 import FAULTS
from tracegen.systems.application.description import Description, parse_description
from tracegen.systems.application.naming import KeyPatterns, Sent, kind_of, learn_patterns, name_requests
from tracegen.systems.application.planning import Baseline, Plan, Selection, Shard
from tracegen.systems.application.schedule import CREATION, Injection, Schedule, Stage, parse_schedule
from tracegen.systems.application.stages import OWN_WRITE, USUAL_WRITE, new_stages, surveyed_kinds

COMMIT = Request("PutObject", "head", if_match="a")
WRITE = Request("GetObject", "config"), Request("PutObject", "data/7f3a"), COMMIT


def invokes(*requests: Request) -> list[Invoke]:
    return [Invoke(call, "writer", request) for call, request in enumerate(requests, 1)]


def sent(*requests: Request, writes: int = 1) -> list[Sent]:
    return [Sent(each, "add", "write", writes, Reply(200)) for each in invokes(*requests)]


def described(**keys: Any) -> Description:
    return parse_description(Path("app.toml"), {"add": "true", "read": "true", **keys}, {})


def plan_of(*faults: str, keys: Mapping[str, Any] = {}, has_shared_files: bool = False, **selected: Any) -> Plan:
    baseline = Baseline({USUAL_WRITE: sent(*WRITE)}, has_shared_files=has_shared_files)
    return Plan(described(**keys), baseline, Selection(faults or FAULTS, **{"has_pairs": False, **selected}))


def remaining(plan: Plan) -> list[str]:
    return list(map(str, iter(plan.take, None)))


def everything(plan: Plan) -> list[str]:
    return [*map(str, plan.first_pass), *remaining(plan)]


@given(st.lists(st.text(), min_size=1, max_size=4))
def test_a_name_refers_to_its_own_request_and_to_no_other(keys: list[str]) -> None:
    sent = invokes(*(Request("GetObject", key) for key in keys))
    for count, name in enumerate(name_requests(sent, KeyPatterns()), 1):
        assert [n for n in range(1, len(sent) + 1) if name.is_last_of(sent[:n])] == [count]


@given(st.uuids())
def test_random_ids_do_not_change_a_name(id: uuid.UUID) -> None:
    [name] = name_requests(invokes(Request("PutObject", f"data/{id.hex[:2]}/part-{id}-c000.parquet")), KeyPatterns())
    assert name.pattern == "data/*/part-*.parquet"


def test_ids_of_an_unknown_shape_are_learned_from_two_runs() -> None:
    patterns = learn_patterns([(["head", "red-fox", "data/kqzv", "data/7f"], ["head", "shy-owl", "data/09"])])
    assert [patterns.of(key) for key in ("head", "old-cat", "data/wxyz")] == ["head", "*", "data/*"]


STAGES = (
    CREATION,
    OWN_WRITE,
    Stage(("write",), 0),
    Stage(("read",), 13, is_maintained=True),
    Stage(("compact", "vacuum")),
)


@given(st.text(), st.sampled_from(list(FAULTS)), st.sampled_from(STAGES))
def test_a_schedule_survives_its_text_form(key: str, fault: str, stage: Stage) -> None:
    [name] = name_requests(invokes(Request("PutObject", key)), KeyPatterns())
    schedule = Schedule(stage, (Injection(name, fault), Injection(name, "late", ("write",), name)))
    assert parse_schedule(str(schedule)) == schedule


@pytest.mark.parametrize(
    "text", ["write; 500", "write after two writes", "write; 418 at writer:PutObject:k:1", "write; 500 at a:b:c:0"]
)
def test_a_malformed_schedule_is_an_error(text: str) -> None:
    with pytest.raises(HarnessError, match="the schedule has"):
        parse_schedule(text)


def test_shrinking_turns_a_needless_fault_into_a_delay() -> None:
    schedule = parse_schedule("write; 500 at writer:PutObject:k:1 with write+compact; kill at writer:GetObject:k:1")
    assert str(schedule.reduced_to([(0, "compact")])) == "write; hold at writer:PutObject:k:1 with compact"


def test_the_first_pass_has_each_kind_of_request_once() -> None:
    requests = *WRITE, Request("PutObject", "data/09bc"), Request("GetObject", "config")
    plan = Plan(described(), Baseline({USUAL_WRITE: sent(*requests)}), Selection())
    assert [str(each).removeprefix("write; ").replace("writer:", "") for each in plan.first_pass] == [
        "applied-kill at PutObject:head:1",
        "applied-kill at PutObject:data/*:1",
        "applied-500 at PutObject:head:1",
        "applied-500 at PutObject:head:1 with write",
        "hold at PutObject:head:1 with write",
        "applied-500 at PutObject:data/*:1",
        "hold at PutObject:data/*:1 with write",
        "lasting-500 at PutObject:head:1",
        "lasting-500 at PutObject:data/*:1",
        "lasting-500 at GetObject:config:1",
    ]


def test_the_first_pass_lets_a_rival_write_between_two_calls_of_one_client() -> None:
    plan = Plan(described(), Baseline({USUAL_WRITE: sent(*WRITE), OWN_WRITE: sent(*WRITE)}), Selection())
    assert [str(each) for each in plan.first_pass if each.stage == OWN_WRITE] == [
        "write after 2 own writes; hold at writer:GetObject:config:1 with write"
    ]


def test_the_first_pass_counts_what_the_selected_faults_leave_out() -> None:
    plan = plan_of("applied-kill")
    assert (len(plan.first_pass), plan.first_pass_excluded) == (2, len(plan_of().first_pass) - 2)


def test_a_seed_changes_only_the_order_after_the_first_pass() -> None:
    one, again, other = (plan_of(seed=seed) for seed in (1, 1, 2))
    assert one.first_pass == other.first_pass
    assert (order := remaining(one)) == remaining(again)
    assert order != (other_order := remaining(other)) and sorted(order) == sorted(other_order)


@given(st.integers(0, 99))
def test_a_broken_off_read_is_tried_soon_after_the_first_pass(seed: int) -> None:
    read = [Sent(Invoke(1, "reader", Request("GetObject", "head")), "read", "read", 0, Reply(200))]
    plan = Plan(described(), Baseline({USUAL_WRITE: sent(*WRITE), Stage(("read",)): read}), Selection(seed=seed))
    assert "read; truncated at reader:GetObject:head:1 with write" in remaining(plan)[:8]


def test_the_shards_have_each_schedule_once_whatever_their_seeds() -> None:
    parts = [everything(plan_of(shard=Shard(number, 3), seed=number)) for number in (1, 2, 3)]
    assert all(parts) and sorted(each for part in parts for each in part) == sorted(everything(plan_of()))


def test_a_single_writer_meets_a_rival_only_when_it_has_ended() -> None:
    plan = plan_of(keys={"single_writer": True})
    assert {each.injections[0].fault for each in plan.singles if each.injections[0].window} == {
        "kill",
        "applied-kill",
        "late",
    }


def test_a_call_of_the_survey_with_a_new_kind_of_request_becomes_a_stage() -> None:
    unconditional = Request("PutObject", "head")
    survey = [each for n in range(1, 13) for each in sent(*WRITE, *([] if n % 5 else [unconditional]), writes=n)]
    survey.append(Sent(Invoke(1, "observer3", Request("GetObject", "pack")), "read", "read", 0, Reply(200)))
    usual = (kind_of(each, KeyPatterns()) for each in sent(*WRITE))
    stages = new_stages(surveyed_kinds(described(), survey, KeyPatterns()), usual)
    assert list(map(str, stages)) == ["write after 4 own writes", "read after 13 writes and maintenance"]


@pytest.mark.parametrize(("has_shared_files", "is_raced"), [(False, False), (True, True)])
def test_a_request_that_the_rival_ignores_is_raced_only_beside_shared_files(
    has_shared_files: bool, is_raced: bool
) -> None:
    schedules = everything(plan_of("hold", has_shared_files=has_shared_files))
    assert ("write; hold at writer:GetObject:config:1 with write" in schedules) == is_raced


def test_keys_that_differ_only_in_their_random_ids_are_dependent() -> None:
    baseline = Baseline({USUAL_WRITE: sent(Request("GetObject", "data/09bc"), *WRITE)})
    assert "write; hold at writer:GetObject:data/*:1 with write" in remaining(Plan(described(), baseline, Selection()))


def test_an_error_is_tried_at_every_request_with_and_without_a_rival() -> None:
    assert len(set(remaining(plan_of("503")))) == 3 * 2


def test_a_second_fault_hits_the_retry_that_the_first_has_caused() -> None:
    plan, first = plan_of("500", has_pairs=True), "write; 500 at writer:PutObject:head:1"
    assert first in remaining(plan)
    plan.extend(parse_schedule(first), sent(*WRITE, COMMIT))
    assert remaining(plan) == [f"{first}; 500 at writer:PutObject:head:2{window}" for window in ("", " with write")]


def test_a_late_request_lands_only_between_requests_for_its_key() -> None:
    plan, first = plan_of("late"), "write; late at writer:PutObject:head:1"
    assert first in remaining(plan)
    later = Request("GetObject", "head"), Request("GetObject", "config"), COMMIT
    plan.extend(parse_schedule(first), sent(*WRITE, *later))
    assert remaining(plan) == [f"{first} after writer:GetObject:head:1"]
