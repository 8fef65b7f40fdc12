"""Stories of healing that end with a false event, which only one condition rejects, like those in forgeries.py.

They are for the replay alone, not for the rules on causes: each event has the one before it as its cause, so that the
false one comes last in every order.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import pairwise
from typing import Any, Final

from integration.traces.forgeries import STRANGER, Forgery
from integration.traces.healing_stories import GATHERING, LATE_ROUND, LOST, OTHERS, HealingStory
from integration.traces.stories import A, B

Script = Callable[[HealingStory], object]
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
    """One for each condition that the honest stories do not need. `part` is how the condition begins."""
    rejoins = [
        (f"a rejoin with false {field}", "ReplayRejoin", f"Rejoin_{field}(e)", partial(_rejoin, {field: value}))
        for field, value in _FALSE_REJOINS.items()
    ]
    found = []
    for name, operator, part, script in (*_FORGERIES, *rejoins):
        story = HealingStory(name)
        script(story)
        for before, entry in pairwise(story.entries):
            entry.place, entry.causes = before.place + 1, [before]
        found.append(Forgery(name, operator, part, story.behaviour()))
    return found


def _against(operator: str, part: str) -> Callable[[Script], Script]:
    def remember(script: Script) -> Script:
        _FORGERIES.append((script.__name__.replace("_", " "), operator, part, script))
        return script

    return remember


@contextmanager
def _before_the_last_event(story: HealingStory) -> Iterator[None]:
    last = story.entries.pop()
    yield
    story.entries.append(last)


def _rejoin(instead: dict[str, Any], story: HealingStory) -> None:
    story.write(A)
    story.rejoin(story.prepare(), **instead)


# -- catching up and forgetting ----------------------------------------------------------------------------------------


@_against("Adopt", "MayVote(r)")
def an_adoption_by_a_stranger(story: HealingStory) -> None:
    story.write(A)
    story.adopt(STRANGER, story.report("n1"))


@_against("Adopt", "promised[r] <= b")
def an_adoption_below_the_promise(story: HealingStory) -> None:
    story.write(A, on=OTHERS)
    story.prepare(by=[LOST])
    story.adopt(LOST, story.report("n1"))


@_against("Collect", "b # None")
def a_collection_of_nothing(story: HealingStory) -> None:
    story.prepare()
    story.collect("n1", is_tiered=False)


@_against("Collect", "head[r].versions")
def a_collection_of_a_live_object(story: HealingStory) -> None:
    story.write(A)
    story.collect("n1", is_tiered=False)


@_against("Collect", "\\A s")
def a_collection_while_a_replica_has_the_object(story: HealingStory) -> None:
    story.write(A)
    story.write(None, on=OTHERS)
    story.collect("n1", is_tiered=False)


@_against("Floor", "MayVote(r)")
def a_floor_at_a_stranger(story: HealingStory) -> None:
    story.prepare()
    story.floor(STRANGER, [1, "n1"], 1)


@_against("Floor", "b # None")
def a_floor_at_no_ballot(story: HealingStory) -> None:
    story.prepare()
    story.floor(LOST, None, 1)


# -- what is lost with a disk ------------------------------------------------------------------------------------------


@_against("Prepare", "b \\notin")
def a_ballot_of_an_earlier_life(story: HealingStory) -> None:
    story.write(A)
    story.write(B)
    story.meet(story.lose("n1"))
    story.prepare("n1", by=[], round=1)


@_against("Prepare", "disk[c].behind")
def a_prepare_before_all_know_of_the_loss(story: HealingStory) -> None:
    story.meet(story.lose(), by=OTHERS)
    story.prepare(by=[])


@_against("Claim", "disk[c].life")
def a_claim_on_a_new_disk(story: HealingStory) -> None:
    story.lose("n1")
    story.write(A, on=("n1",))
    story.entries.pop()  # the acknowledgement


@_against("Lose", "head'")
def an_eviction_from_an_empty_disk(story: HealingStory) -> None:
    _, confirm = story.archive(story.write(A))
    story.lose()
    story.confirm(LOST, confirm)
    story.evict(LOST, generation=1, was_generation=1)


@_against("Lose", "used'")
def a_rejoin_at_a_ballot_from_before_the_loss(story: HealingStory) -> None:
    story.write(A)
    story.prepare(by=[])
    prepare = story.entries[-1]
    story.replace_disk()
    story.rejoin(story.promise(prepare, OTHERS))


@_against("Lose", "reply'")
def an_acknowledgement_from_before_the_loss(story: HealingStory) -> None:
    story.write(A)
    with _before_the_last_event(story):
        story.lose("n1")


@_against("ForgetAll", "looked'")
def a_look_from_before_the_loss(story: HealingStory) -> None:
    story.request("n1", story.write(A))
    with _before_the_last_event(story):
        story.lose("n1")


@_against("ForgetAll", "shipping'")
def a_request_from_before_the_loss(story: HealingStory) -> None:
    ship = story.request("n1", story.write(A))
    story.lose("n1")
    story.shipped(ship)


@_against("ForgetAll", "knows'")
def a_record_from_before_the_loss(story: HealingStory) -> None:
    story.archive(story.write(A))
    with _before_the_last_event(story):
        story.lose("n1")


@_against("FenceDisk", "c # n")
def a_node_that_learns_of_its_own_loss(story: HealingStory) -> None:
    story.prepare()
    story.add(LOST, "FenceDisk", story.lose(), of=LOST)


@_against("FenceDisk", "reply'")
def an_acknowledgement_that_counts_a_lost_vote(story: HealingStory) -> None:
    story.write(A, on=("n1", LOST))
    with _before_the_last_event(story):
        story.meet(story.lose())


@_against("Read", "report.epoch")
def a_read_that_counts_a_lost_vote(story: HealingStory) -> None:
    story.write(A, on=("n1", LOST))
    story.read("n1")
    with _before_the_last_event(story):
        story.replace_disk()


# -- coming back with nothing ------------------------------------------------------------------------------------------


@_against("ReplayGather", "Gather_counted(e)")
def a_gathering_that_miscounts(story: HealingStory) -> None:
    story.prepare()
    story.gather(story.meet(story.lose()), counted=list(OTHERS))


@_against("Gather", "FencedByAll(n)")
def a_gathering_before_all_know_of_the_loss(story: HealingStory) -> None:
    story.prepare()
    story.gather(story.meet(story.lose(), by=OTHERS))


@_against("Gather", "q \\notin")
def a_gathering_with_the_id_of_an_old_read(story: HealingStory) -> None:
    story.prepare()
    story.report("n1", GATHERING)
    story.replace_disk()


@_against("Back", "FencedByAll(n)")
def back_before_all_know_of_the_loss(story: HealingStory) -> None:
    story.prepare()
    story.lose()
    story.back([story.report(node, GATHERING) for node in OTHERS])


@_against("Back", "n \\in group.replicas => q")
def back_without_having_asked(story: HealingStory) -> None:
    story.prepare()
    story.back(story.tell(story.replace_disk()), read="another")


@_against("Back", "n \\in group.replicas => counted")
def back_with_an_answer_that_never_came(story: HealingStory) -> None:
    story.prepare()
    story.back(story.tell(story.replace_disk(), by=["n1"]), counted=list(OTHERS))


@_against("Back", "n \\in group.replicas => Cardinality")
def back_with_too_few_responses(story: HealingStory) -> None:
    story.prepare()
    story.back(story.tell(story.replace_disk(), by=["n1"]))


@_against("Back", "n \\in group.replicas => \\A")
def back_without_what_the_others_have(story: HealingStory) -> None:
    story.write(A)
    story.back(story.tell(story.replace_disk()))


@_against("Back", "head'")
def fewer_generations_than_were_taken_over(story: HealingStory) -> None:
    story.prepare()
    story.floor("n1", [LATE_ROUND, LOST], 2)
    story.back(story.tell(story.replace_disk()))
    story.floor(LOST, [LATE_ROUND, LOST], 1)


# -- taking over a head ------------------------------------------------------------------------------------------------


@_against("Rejoin", "r \\in")
def a_rejoin_by_a_stranger(story: HealingStory) -> None:
    story.write(A)
    story.rejoin(story.prepare(STRANGER))


@_against("Rejoin", "b = used[r]")
def a_rejoin_at_an_abandoned_ballot(story: HealingStory) -> None:
    story.write(A)
    promises = story.prepare()
    story.prepare(by=[], round=LATE_ROUND + 1)
    story.rejoin(promises)


@_against("Rejoin", "b > promised[r]")
def a_rejoin_below_the_promise(story: HealingStory) -> None:
    story.write(A)
    story.prepare("n1", by=[LOST], round=LATE_ROUND + 1)
    story.rejoin(story.prepare())


@_against("Rejoin", "b \\notin")
def a_rejoin_at_the_ballot_of_a_proposal(story: HealingStory) -> None:
    story.write(A)
    claim = story.entries[0]
    promises = story.prepare()
    retry = {"ballot": [LATE_ROUND, LOST], "next": None, "outcome": "replayed", "was_generation": 1}
    story.add(LOST, "Propose", **claim.fields | retry, counted=list(OTHERS))
    story.rejoin(promises)


@_against("Rejoin", "Cardinality")
def a_rejoin_with_too_few_promises(story: HealingStory) -> None:
    story.write(A)
    story.rejoin(story.prepare(by=["n1"]), accepted=[LATE_ROUND, LOST])


@_against("Rejoin", "\\A s")
def a_rejoin_with_a_promise_that_never_came(story: HealingStory) -> None:
    story.write(A)
    story.rejoin(story.prepare(by=["n1"]), accepted=[LATE_ROUND, LOST], counted=list(OTHERS))


# -- read leases


@_against("ReplayClaim", "MayChange")
def a_claim_under_a_lease(story: HealingStory) -> None:
    story.add("n1", "Grant", holder="n2")
    story.write(A)
    del story.entries[2:]


@_against("ReplayAccept", "MayChange")
def an_acceptance_under_a_lease(story: HealingStory) -> None:
    story.add(LOST, "Grant", holder="n2")
    story.entries.remove(story.write(A))


@_against("ReplayAdopt", "MayChange")
def an_adoption_under_a_lease(story: HealingStory) -> None:
    story.write(A, on=OTHERS)
    story.add(LOST, "Grant", holder="n2")
    story.adopt(LOST, story.report("n1"))


@_against("ReplayRejoin", "MayChange")
def a_rejoin_under_a_lease(story: HealingStory) -> None:
    story.write(A)
    story.add(LOST, "Grant", holder="n2")
    story.rejoin(story.prepare())


@_against("Recall", "Holders")
def a_recall_that_does_not_wait_for_a_holder(story: HealingStory) -> None:
    story.write(A)
    story.add("n1", "Grant", holder="n2")
    story.add("n1", "Recall", released=["n1", "n3"], waited_ms=1099)
