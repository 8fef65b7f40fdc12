"""Incidents: the unmutated server keeps each promise, and each incident notices a server that does not."""

from pathlib import Path
from typing import Final

import pytest

from tracegen.amberio.mutants import catalogue
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case
from tracegen.amberio.targets.incidents.run import INCIDENTS

QUICK: Final = ("node-with-a-failed-disk-is-replaced",)
SLOW: Final = {
    *("archived-stripe-is-lost", "changes-wait", "checkpoint-is-kept-whole", "checkpoint-moves", "clients-never-pause"),
    *("disks-change-in-a-cluster", "evicted-body-is-tagged", "flush-meets-a-shipment", "key-outlasts-checkpoint"),
    *("lost-stripe-stops-a-move", "new-checkpoint-is-recovered", "nothing-leaks-with-an-origin"),
    *("nothing-leaks-with-stripes", "objects-are-left", "objects-are-renamed", "only-row-of-a-stripe-is-corrupt"),
    *("operators-race", "origin-is-indexed", "origin-is-moved", "outdated-checkpoint-is-replaced"),
    *("settings-are-saved", "slots-move-between-disks", "tables-are-written-through", "tables-have-their-files"),
    *("tombstones-are-evicted", "two-of-six-disks-are-lost", "upload-is-left-open", "versions-arrive-in-order"),
    *("versions-follow-their-bucket", "volumes-come-back", "write-back-states-its-time", "write-races-with-expiry"),
}
MARKS: Final = dict.fromkeys(QUICK, ()) | dict.fromkeys(SLOW, (pytest.mark.deep,))


@pytest.mark.parametrize("name", [pytest.param(name, marks=MARKS.get(name, pytest.mark.gate)) for name in INCIDENTS])
def test_the_unmutated_server_keeps_its_promise(name: str, tmp_path: Path, is_small: bool) -> None:
    for seed in (1,) if is_small else (1, 2):
        assert run_case(Case(seed, "incidents", name), tmp_path).found == ()


def test_each_incident_has_a_mutant() -> None:
    assert {catalogue.find(name).targets["incidents"] for name in catalogue.names("incidents")} == INCIDENTS.keys()
