"""Traces of healing that end with a false event, which only one condition rejects, like those in forgeries.py.

These traces test only the replay in TLC, not the checker's rules on causes. Each event has the previous event as its
cause, so that the false event comes last in every order.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import pairwise
from typing import Any, Final

from integration.traces.forgeries import NON_REPLICA, Forgery
from integration.traces.healing_traces import GATHERING, LATE_ROUND, LOST, OTHERS, HealingBuilder
from integration.traces.tiering_traces import A, B

Script = Callable[[HealingBuilder], object]
_FORGERIES: Final[list[tuple[str, str, str, Script]]] = []
_FALSE_REJOINS: Final = {
    "counted": [],
    "accepted": [LATE_ROUND, LOST],
    "generation": 2,
    "etag": B,
    "deleted": True,
    "versions": [1],
    "write_id": "another",
}


def healing_forgeries() -> list[Forgery]:
    """Return a forged trace for each condition of the healing spec that the valid traces do not depend on.

    The `part` of each forgery is only the start of the condition's text.
    """
    rejoins = [
        (f"a rejoin with false {field}", "ReplayRejoin", f"Rejoin_{field}(e)", partial(_rejoin, {field: value}))
        for field, value in _FALSE_REJOINS.items()
    ]
    found = []
    for name, operator, part, script in (*_FORGERIES, *rejoins):
        trace = HealingBuilder(name)
        script(trace)
        for before, entry in pairwise(trace.entries):
            entry.place, entry.causes = before.place + 1, [before]
        found.append(Forgery(name, operator, part, trace.behaviour()))
    return found


def _against(operator: str, part: str) -> Callable[[Script], Script]:
    def remember(script: Script) -> Script:
        _FORGERIES.append((script.__name__.replace("_", " "), operator, part, script))
        return script

    return remember


@contextmanager
def _before_the_last_event(trace: HealingBuilder) -> Iterator[None]:
    last = trace.entries.pop()
    yield
    trace.entries.append(last)


def _rejoin(instead: dict[str, Any], trace: HealingBuilder) -> None:
    trace.write(A)
    trace.rejoin(trace.prepare(), **instead)


# -- catching up and forgetting ----------------------------------------------------------------------------------------


@_against("Adopt", "MayVote(r)")
def an_adoption_by_a_non_replica(trace: HealingBuilder) -> None:
    trace.write(A)
    trace.adopt(NON_REPLICA, trace.report("n1"))


@_against("Adopt", "promised[r] <= b")
def an_adoption_below_the_promise(trace: HealingBuilder) -> None:
    trace.write(A, on=OTHERS)
    trace.prepare(by=[LOST])
    trace.adopt(LOST, trace.report("n1"))


@_against("Collect", "b # None")
def a_collection_of_nothing(trace: HealingBuilder) -> None:
    trace.prepare()
    trace.collect("n1", is_tiered=False)


@_against("Collect", "head[r].versions")
def a_collection_of_a_live_object(trace: HealingBuilder) -> None:
    trace.write(A)
    trace.collect("n1", is_tiered=False)


@_against("Collect", "\\A s")
def a_collection_while_a_replica_has_the_object(trace: HealingBuilder) -> None:
    trace.write(A)
    trace.write(None, on=OTHERS)
    trace.collect("n1", is_tiered=False)


@_against("Collect", "\\A s")
def a_collection_by_a_report_from_before_the_tombstone(trace: HealingBuilder) -> None:
    trace.collect_with_early_reports([LOST])


@_against("ReplayPromise", "Promise_was_promised(e)")
def a_collector_that_has_not_taken_over_a_reported_promise(trace: HealingBuilder) -> None:
    trace.collect_below_a_promise()
    trace.prepare(by=["n1"], round=LATE_ROUND + 1)


@_against("Floor", "b >= promised[r]")
def a_floor_below_a_reported_promise(trace: HealingBuilder) -> None:
    trace.collect_below_a_promise()
    trace.floor("n1", [LATE_ROUND - 1, LOST], 2)


@_against("ReplayReport", "Report_was_promised(e)")
def a_new_disk_that_was_told_a_floor_below_a_reported_promise(trace: HealingBuilder) -> None:
    reported = trace.collect_below_a_promise().fields["ballot"]
    lower, trace.nodes["n1"].promised = trace.nodes["n1"].promised, reported
    trace.collect("n2", is_tiered=False)
    trace.back(trace.notify(trace.replace_disk()))
    trace.nodes[LOST].promised = lower
    trace.report(LOST)


@_against("Floor", "MayVote(r)")
def a_floor_at_a_non_replica(trace: HealingBuilder) -> None:
    trace.prepare()
    trace.floor(NON_REPLICA, [1, "n1"], 1)


@_against("Floor", "b # None")
def a_floor_at_no_ballot(trace: HealingBuilder) -> None:
    trace.prepare()
    trace.floor(LOST, None, 1)


# -- what is lost with a disk ------------------------------------------------------------------------------------------


@_against("Prepare", "b \\notin")
def a_ballot_of_an_earlier_disk_generation(trace: HealingBuilder) -> None:
    trace.write(A)
    trace.write(B)
    trace.fence_disk(trace.lose("n1"))
    trace.prepare("n1", by=[], round=1)


@_against("Prepare", "disk[c].behind")
def a_prepare_before_all_know_of_the_loss(trace: HealingBuilder) -> None:
    trace.fence_disk(trace.lose(), by=OTHERS)
    trace.prepare(by=[])


@_against("Claim", "disk[c].generation")
def a_claim_on_a_new_disk(trace: HealingBuilder) -> None:
    trace.lose("n1")
    trace.write(A, on=("n1",))
    trace.entries.pop()  # the acknowledgement


@_against("Lose", "head'")
def an_eviction_from_an_empty_disk(trace: HealingBuilder) -> None:
    _, confirm = trace.ship_and_confirm(trace.write(A))
    trace.lose()
    trace.confirm(LOST, confirm)
    trace.evict(LOST, generation=1, was_generation=1)


@_against("Lose", "used'")
def a_rejoin_at_a_ballot_from_before_the_loss(trace: HealingBuilder) -> None:
    trace.write(A)
    trace.prepare(by=[])
    prepare = trace.entries[-1]
    trace.replace_disk()
    trace.rejoin(trace.promise(prepare, OTHERS))


@_against("Lose", "reply'")
def an_acknowledgement_from_before_the_loss(trace: HealingBuilder) -> None:
    trace.write(A)
    with _before_the_last_event(trace):
        trace.lose("n1")


@_against("ForgetAll", "probed'")
def a_probe_from_before_the_loss(trace: HealingBuilder) -> None:
    trace.request("n1", trace.write(A))
    with _before_the_last_event(trace):
        trace.lose("n1")


@_against("ForgetAll", "shipping'")
def a_request_from_before_the_loss(trace: HealingBuilder) -> None:
    ship = trace.request("n1", trace.write(A))
    trace.lose("n1")
    trace.shipped(ship)


@_against("ForgetAll", "knows'")
def a_record_from_before_the_loss(trace: HealingBuilder) -> None:
    trace.ship_and_confirm(trace.write(A))
    with _before_the_last_event(trace):
        trace.lose("n1")


@_against("FenceDisk", "c # n")
def a_node_that_learns_of_its_own_loss(trace: HealingBuilder) -> None:
    trace.prepare()
    trace.add(LOST, "FenceDisk", trace.lose(), of=LOST)


@_against("FenceDisk", "reply'")
def an_acknowledgement_that_counts_a_lost_vote(trace: HealingBuilder) -> None:
    trace.write(A, on=("n1", LOST))
    with _before_the_last_event(trace):
        trace.fence_disk(trace.lose())


@_against("Read", "report.epoch")
def a_read_that_counts_a_lost_vote(trace: HealingBuilder) -> None:
    trace.write(A, on=("n1", LOST))
    trace.read("n1")
    with _before_the_last_event(trace):
        trace.replace_disk()


# -- coming back with nothing ------------------------------------------------------------------------------------------


@_against("ReplayGather", "Gather_counted(e)")
def a_gathering_that_miscounts(trace: HealingBuilder) -> None:
    trace.prepare()
    trace.gather(trace.fence_disk(trace.lose()), counted=list(OTHERS))


@_against("Gather", "FencedByAll(n)")
def a_gathering_before_all_know_of_the_loss(trace: HealingBuilder) -> None:
    trace.prepare()
    trace.gather(trace.fence_disk(trace.lose(), by=OTHERS))


@_against("Gather", "q \\notin")
def a_gathering_with_the_id_of_an_old_read(trace: HealingBuilder) -> None:
    trace.prepare()
    trace.report("n1", GATHERING)
    trace.replace_disk()


@_against("Back", "q \\in disk[n].gatherings")
def back_without_having_asked(trace: HealingBuilder) -> None:
    trace.prepare()
    trace.back(trace.notify(trace.replace_disk()), read="another")


@_against("Back", "q \\in disk[n].gatherings")
def back_by_a_gathering_for_an_earlier_disk(trace: HealingBuilder) -> None:
    trace.prepare()
    notifications = trace.notify(trace.replace_disk())
    trace.fence_disk(trace.lose())
    trace.back(notifications)


@_against("Back", "n \\in group.replicas => counted")
def back_with_a_response_that_never_came(trace: HealingBuilder) -> None:
    trace.prepare()
    trace.back(trace.notify(trace.replace_disk(), by=["n1"]), counted=list(OTHERS))


@_against("Back", "n \\in group.replicas => Cardinality")
def back_with_too_few_responses(trace: HealingBuilder) -> None:
    trace.prepare()
    trace.back(trace.notify(trace.replace_disk(), by=["n1"]))


@_against("Back", "n \\in group.replicas => \\A")
def back_without_what_the_others_have(trace: HealingBuilder) -> None:
    trace.write(A)
    trace.back(trace.notify(trace.replace_disk()))


@_against("Back", "head'")
def fewer_generations_than_were_taken_over(trace: HealingBuilder) -> None:
    trace.prepare()
    trace.floor("n1", [LATE_ROUND, LOST], 2)
    trace.back(trace.notify(trace.replace_disk()))
    trace.floor(LOST, [LATE_ROUND, LOST], 1)


# -- taking over a head ------------------------------------------------------------------------------------------------


@_against("Rejoin", "r \\in")
def a_rejoin_by_a_non_replica(trace: HealingBuilder) -> None:
    trace.write(A)
    trace.rejoin(trace.prepare(NON_REPLICA))


@_against("Rejoin", "b = used[r]")
def a_rejoin_at_an_abandoned_ballot(trace: HealingBuilder) -> None:
    trace.write(A)
    promises = trace.prepare()
    trace.prepare(by=[], round=LATE_ROUND + 1)
    trace.rejoin(promises)


@_against("Rejoin", "b > promised[r]")
def a_rejoin_below_the_promise(trace: HealingBuilder) -> None:
    trace.write(A)
    trace.prepare("n1", by=[LOST], round=LATE_ROUND + 1)
    trace.rejoin(trace.prepare())


@_against("Rejoin", "b \\notin")
def a_rejoin_at_the_ballot_of_a_proposal(trace: HealingBuilder) -> None:
    trace.write(A)
    claim = trace.entries[0]
    promises = trace.prepare()
    retry = {"ballot": [LATE_ROUND, LOST], "next": None, "outcome": "replayed", "was_generation": 1}
    trace.add(LOST, "Propose", **claim.fields | retry, counted=list(OTHERS))
    trace.rejoin(promises)


@_against("Rejoin", "Cardinality")
def a_rejoin_with_too_few_promises(trace: HealingBuilder) -> None:
    trace.write(A)
    trace.rejoin(trace.prepare(by=["n1"]), accepted=[LATE_ROUND, LOST])


@_against("Rejoin", "\\A s")
def a_rejoin_with_a_promise_that_never_came(trace: HealingBuilder) -> None:
    trace.write(A)
    trace.rejoin(trace.prepare(by=["n1"]), accepted=[LATE_ROUND, LOST], counted=list(OTHERS))


# -- read leases


@_against("ReplayClaim", "MayChange")
def a_claim_under_a_lease(trace: HealingBuilder) -> None:
    trace.add("n1", "Grant", holder="n2")
    trace.write(A)
    del trace.entries[2:]


@_against("ReplayAccept", "MayChange")
def an_acceptance_under_a_lease(trace: HealingBuilder) -> None:
    trace.add(LOST, "Grant", holder="n2")
    trace.entries.remove(trace.write(A))


@_against("ReplayAdopt", "MayChange")
def an_adoption_under_a_lease(trace: HealingBuilder) -> None:
    trace.write(A, on=OTHERS)
    trace.add(LOST, "Grant", holder="n2")
    trace.adopt(LOST, trace.report("n1"))


@_against("ReplayRejoin", "MayChange")
def a_rejoin_under_a_lease(trace: HealingBuilder) -> None:
    trace.write(A)
    trace.add(LOST, "Grant", holder="n2")
    trace.rejoin(trace.prepare())


@_against("Recall", "Holders")
def a_recall_that_does_not_wait_for_a_holder(trace: HealingBuilder) -> None:
    trace.write(A)
    trace.add("n1", "Grant", holder="n2")
    trace.add("n1", "Recall", released=["n1", "n3"], waited_ms=1099)
