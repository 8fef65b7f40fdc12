"""The rules on causes, on the traces of a lock: what a manifest can require of messages. TLC is not needed."""

import pytest

from checker.errors import CannotCheck
from checker.tests.conftest import LockRun
from checker.trace import manifest as manifests
from checker.trace.behaviours import by_key
from checker.trace.causes import BrokenRule, CauseRules
from checker.trace.load import load
from checker.trace.order import linear_extension
from checker.trace.pack import Packer


def first_broken(lock: LockRun) -> BrokenRule | None:
    """Return the first rule on causes that the run's only behaviour breaks, or None."""
    manifest = manifests.read(lock.manifest)
    traces = load(lock.write(), manifest)
    [behaviour] = by_key(traces, linear_extension(traces))
    return CauseRules(manifest, traces).first_broken(behaviour, Packer(manifest, traces).records(behaviour))


def edit_manifest(lock: LockRun, old: str, new: str) -> None:
    text = lock.manifest.read_text()
    assert text.count(old) == 1
    lock.manifest.write_text(text.replace(old, new))


TAKE = "causes = { count = 1, Make = { was_fence = "


def test_a_field_implied_by_the_kind_of_the_cause_must_have_that_value(lock: LockRun) -> None:
    edit_manifest(lock, TAKE, TAKE.replace("count = 1", 'count = 1, by_kind = { mode = { Make = "hasty" } }'))
    lock.turns(2)
    broken = first_broken(lock)
    assert broken is not None
    assert (broken.position, broken.rule) == (1, "carries")
    assert broken.text == "Take says mode patient, but its cause a.1.2, Make, makes it hasty"


def test_other_kinds_of_causes_leave_the_field_free(lock: LockRun) -> None:
    edit_manifest(lock, TAKE, TAKE.replace("count = 1", 'count = 1, by_kind = { mode = { Make = "patient" } }'))
    lock.turns(2)
    lock.files["b", 1][2]["mode"] = "hasty"  # after a Give
    assert lock.files["b", 1][2]["event"] == "Take"
    assert first_broken(lock) is None


def test_a_cause_that_may_be_named_once_is_not_named_twice(lock: LockRun) -> None:
    lock.turns(1)
    lock.add("c", "Look", "door", "a.1.3", fence=15, held=False)
    assert first_broken(lock) is None
    edit_manifest(
        lock, 'causes = { count = 1, Take = ["fence"] }', 'causes = { count = 1, once = true, Take = ["fence"] }'
    )
    broken = first_broken(lock)
    assert broken is not None and broken.rule == "causes"
    looks = {"b.1.2", "c.1.2"}
    assert broken.text in {f"Look names a.1.3, Take, which {first}, Look, has named already" for first in looks}


PARTS = 'parts = { taken = ["Take"], made = ["Make"] }, when = { made = "held" }, Take = ["fence"], Make = []'


def look_of(lock: LockRun, held: bool, *causes: str) -> BrokenRule | None:
    """Add a Look event with the given causes, and return the first broken rule, or None.

    The manifest requires a Take as a cause, and also a Make if `held` is true.
    """
    edit_manifest(lock, 'causes = { count = 1, Take = ["fence"] }', f"causes = {{ {PARTS} }}")
    lock.add("a", "Make", "door", fence=5, by="a")
    lock.add("a", "Take", "door", "a.1.2", fence=15, was_fence=5, mode="patient")
    lock.add("b", "Look", "door", *causes, fence=15, held=held)
    return first_broken(lock)


@pytest.mark.parametrize(
    ("held", "causes"), [(False, ["a.1.3"]), (True, ["a.1.3", "a.1.2"]), (True, ["a.1.2", "a.1.3"])]
)
def test_an_event_with_exactly_its_required_causes_is_accepted_in_any_order(
    lock: LockRun, held: bool, causes: list[str]
) -> None:
    assert look_of(lock, held, *causes) is None


@pytest.mark.parametrize(
    ("held", "causes"),
    [
        (False, []),
        (False, ["a.1.2"]),
        (False, ["a.1.3", "a.1.2"]),
        (True, ["a.1.3"]),
        (True, ["a.1.3", "a.1.3"]),
    ],
)
def test_a_missing_or_superfluous_cause_is_an_error(lock: LockRun, held: bool, causes: list[str]) -> None:
    broken = look_of(lock, held, *causes)
    assert broken is not None and (broken.position, broken.rule) == (2, "causes")
    assert broken.text.startswith("Look must have as causes one of Take and one of Make if it says held; it has ")


def test_a_cause_that_must_be_of_the_same_node_is_not_of_another(lock: LockRun) -> None:
    edit_manifest(lock, TAKE, TAKE.replace("count = 1", 'count = 1, own = ["Make"]'))
    lock.add("a", "Make", "door", fence=5, by="a")
    lock.add("a", "Take", "door", "a.1.2", fence=15, was_fence=5, mode="patient")
    assert first_broken(lock) is None
    lock.add("b", "Take", "door", "a.1.2", fence=25, was_fence=5, mode="patient")
    broken = first_broken(lock)
    assert broken is not None and (broken.position, broken.rule) == (2, "causes")
    assert broken.text == "Take may be caused by a Make of its own node only; its cause a.1.2 is on another node"


@pytest.fixture
def opening(lock: LockRun) -> LockRun:
    """Return a run with one lock, whose manifest requires a restarted node to log Look before Take."""
    edit_manifest(lock, 'replay = "ReplayLook"\n', 'replay = "ReplayLook"\nopens = ["Take"]\n')
    lock.add("a", "Make", "door", fence=5, by="a")
    return lock


def take(lock: LockRun, node: str, incarnation: int) -> None:
    lock.add(node, "Take", "door", "a.1.2", incarnation=incarnation, fence=15, was_fence=5, mode="patient")


def look(lock: LockRun, node: str, incarnation: int) -> None:
    lock.add(node, "Look", "door", "a.1.3", incarnation=incarnation, fence=15, held=False)


def test_a_restarted_node_must_first_record_its_recovered_state(opening: LockRun) -> None:
    opening.add("b", "Begin", None, format=3)
    take(opening, "b", 2)
    broken = first_broken(opening)
    assert broken is not None
    assert (broken.position, broken.rule) == (1, "begins")
    assert broken.text == "Take without a Look before it, in an incarnation that is not its node's first"


def test_a_first_incarnation_must_not_record_a_recovered_state(opening: LockRun) -> None:
    take(opening, "a", 1)
    assert first_broken(opening) is None
    look(opening, "b", 1)
    broken = first_broken(opening)
    assert broken is not None
    assert (broken.position, broken.rule) == (2, "begins")
    assert broken.text == "Look, but this incarnation is the first of its node"


def test_an_incarnation_records_its_recovered_state_only_once(opening: LockRun) -> None:
    take(opening, "a", 1)
    opening.add("b", "Begin", None, format=3)
    look(opening, "b", 2)
    assert first_broken(opening) is None
    look(opening, "b", 2)
    broken = first_broken(opening)
    assert broken is not None
    assert broken.text == "Look, but this incarnation has recorded it before"


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (
            TAKE,
            TAKE.replace("count", 'by_kind = { colour = { Make = "red" } }, count'),
            "'colour' must be a field of Take",
        ),
        (TAKE, TAKE.replace("count", 'by_kind = { mode = { Look = "hasty" } }, count'), "kinds that may be its cause"),
        (TAKE, TAKE.replace("count", "twice = true, count"), "event.Take.causes.twice is True; give count, each"),
        ('replay = "ReplayLook"\n', 'replay = "ReplayLook"\nopens = ["Steal"]\n', "there is no other event 'Steal'"),
    ],
)
def test_a_manifest_with_an_invalid_cause_rule_is_refused(lock: LockRun, old: str, new: str, expected: str) -> None:
    edit_manifest(lock, old, new)
    with pytest.raises(CannotCheck) as raised:
        manifests.read(lock.manifest)
    assert expected in str(raised.value)
