"""The names of requests, the text of schedules, and the order of the search."""

import uuid

import pytest
from hypothesis import given
from hypothesis import strategies as st

from checker.bucket.log import BucketLog, Invoke, Request
from tracegen.core.errors import HarnessError
from tracegen.systems.application.faults import FAULTS
from tracegen.systems.application.naming import learn_patterns, name_requests
from tracegen.systems.application.planning import Plan
from tracegen.systems.application.schedule import Injection, Schedule, parse_schedule

COMMIT = Request("PutObject", "head", if_match="a")


def invokes(*requests: Request) -> list[Invoke]:
    return [Invoke(call, "writer", request) for call, request in enumerate(requests, 1)]


def write_log(file: str, *more: Request) -> BucketLog:
    requests = Request("GetObject", "config"), Request("PutObject", f"data/{file}"), COMMIT, *more
    return BucketLog("write", {}, [*invokes(*requests)])


def plan_of(*faults: str, has_pairs: bool = False) -> Plan:
    return Plan({("write",): [write_log("7f3a"), write_log("09bc")]}, (), faults, has_pairs)


def remaining(plan: Plan) -> list[str]:
    return list(map(str, iter(plan.take, None)))


@given(st.lists(st.text(), min_size=1, max_size=4))
def test_a_name_refers_to_its_own_request_and_to_no_other(keys: list[str]) -> None:
    sent = invokes(*(Request("GetObject", key) for key in keys))
    for count, name in enumerate(name_requests(sent), 1):
        assert [n for n in range(1, len(sent) + 1) if name.is_last_of(sent[:n])] == [count]


@given(st.uuids())
def test_random_ids_do_not_change_a_name(id: uuid.UUID) -> None:
    [name] = name_requests(invokes(Request("PutObject", f"data/{id.hex[:2]}/part-{id}-c000.parquet")))
    assert name.pattern == "data/*/part-*.parquet"


def test_ids_of_an_unknown_shape_are_learned_from_two_runs() -> None:
    assert learn_patterns(["head", "tmp/red-fox"], ["head", "tmp/shy-owl"]) == {"tmp/*"}


@given(st.text(), st.sampled_from(list(FAULTS)))
def test_a_schedule_survives_its_text_form(key: str, fault: str) -> None:
    [name] = name_requests(invokes(Request("PutObject", key)))
    schedule = Schedule(("compact", "vacuum"), (Injection(name, fault), Injection(name, "late", ("write",), name)))
    assert parse_schedule(str(schedule)) == schedule


@pytest.mark.parametrize("text", ["write; 500", "write; 418 at writer:PutObject:k:1", "write; 500 at a:b:c:0"])
def test_a_malformed_schedule_is_an_error(text: str) -> None:
    with pytest.raises(HarnessError, match="the schedule has"):
        parse_schedule(text)


def test_shrinking_turns_a_needless_fault_into_a_delay() -> None:
    schedule = parse_schedule("write; 500 at writer:PutObject:k:1 with write+compact; kill at writer:GetObject:k:1")
    assert str(schedule.reduced_to([(0, "compact")])) == "write; hold at writer:PutObject:k:1 with compact"


def test_the_search_begins_at_the_conditional_write() -> None:
    assert str(plan_of(*FAULTS).take()) == "write; applied-500 at writer:PutObject:head:1"


@pytest.mark.parametrize("fault", ["hold", "409"])
def test_only_a_request_that_the_rival_depends_on_is_raced(fault: str) -> None:
    assert remaining(plan_of(fault)) == [f"write; {fault} at writer:PutObject:head:1 with write"]


def test_an_error_is_tried_at_every_request_with_and_without_a_rival() -> None:
    assert len(set(remaining(plan_of("503")))) == 3 * 2


def test_a_second_fault_hits_the_retry_that_the_first_has_caused() -> None:
    plan = plan_of("500", has_pairs=True)
    first = remaining(plan)[0]
    plan.extend(parse_schedule(first), write_log("55", COMMIT))
    assert remaining(plan) == [f"{first}; 500 at writer:PutObject:head:2{window}" for window in ("", " with write")]


def test_a_late_request_lands_only_between_requests_for_its_key() -> None:
    plan = plan_of("late")
    first = remaining(plan)[0]
    later = Request("GetObject", "head"), Request("GetObject", "config"), COMMIT
    plan.extend(parse_schedule(first), write_log("55", *later))
    assert remaining(plan) == [f"{first} after writer:GetObject:head:1"]
