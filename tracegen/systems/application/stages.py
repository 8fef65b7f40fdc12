"""Decides at which points of an application's life the faults are injected, and what a rival may do there. No I/O.

Some stages follow from the description alone. The others come from the *survey*, a long run without faults, in which a
call may send a kind of request that no other stage has, such as the checkpoint of every tenth commit.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from tracegen.systems.application.description import Description
from tracegen.systems.application.naming import KeyPatterns, RequestKind, Sent, kind_of
from tracegen.systems.application.schedule import (
    CREATION,
    EARLIER_WRITES,
    READ,
    REMOVE,
    SET_UP,
    WRITE,
    WRITER,
    Stage,
    Steps,
)

# The clients that act when the faults have ended, in their order.
OBSERVER: Final = "observer"
SUCCESSOR: Final = "successor"
SECOND_OBSERVER: Final = "observer2"
MAINTAINER: Final = "maintainer"
LAST_OBSERVER: Final = "observer3"

USUAL_WRITE: Final = Stage((WRITE,))
FIRST_WRITE: Final = Stage((WRITE,), 0)
OWN_WRITE: Final = Stage((WRITE,), is_own=True)
"""The write of a client that has written before, and may rely on what it saw then."""


def usual_stages(description: Description) -> list[Stage]:
    """Return the stages that a description implies, the most rewarding first."""
    stages = {
        USUAL_WRITE: True,
        Stage((READ,)): description.model.has_read,
        Stage(description.maintenance): bool(description.maintenance),
        Stage((REMOVE,)): description.has_remove,
        FIRST_WRITE: True,
        OWN_WRITE: True,
        CREATION: description.has_set_up,
    }
    return [stage for stage, is_possible in stages.items() if is_possible]


def survey_stage(description: Description) -> Stage:
    """Return the stage of the survey, in which one client makes all writes."""
    return Stage((WRITE,) * description.declared.survey_writes, 0)


def surveyed_kinds(
    description: Description, survey: Sequence[Sent], patterns: KeyPatterns
) -> dict[Stage, set[RequestKind]]:
    """Return the kinds of request that each call of the survey has sent, by the stage that repeats the call.

    `survey` has the requests of the survey's trial, including those of the clients that follow its writer.
    """
    writes, kinds = description.declared.survey_writes, defaultdict[Stage, set[RequestKind]](set)
    later = {
        OBSERVER: Stage((READ,), writes),
        SUCCESSOR: Stage((WRITE,), writes),
        SECOND_OBSERVER: Stage((READ,), writes + 1),
        MAINTAINER: Stage(description.maintenance, writes + 1),
        LAST_OBSERVER: Stage((READ,), writes + 1, is_maintained=True),
    }
    for each in survey:
        is_writer = each.invoke.client == WRITER
        stage = Stage((WRITE,), each.writes - 1, is_own=each.writes > 1) if is_writer else later[each.invoke.client]
        if each.step in stage.steps:  # the views meet no faults
            kinds[stage].add(kind_of(each, patterns))
    return kinds


def new_stages(surveyed: Mapping[Stage, set[RequestKind]], usual: Iterable[RequestKind]) -> Iterator[Stage]:
    """Yield each stage of `surveyed_kinds` that has a kind of request which no usual stage or earlier one has."""
    known = set(usual)
    for stage, kinds in surveyed.items():
        if not kinds <= known and stage not in (FIRST_WRITE, OWN_WRITE):
            yield stage
        known |= kinds


def windows_of(description: Description, stage: Stage) -> list[Steps]:
    """Return what a rival may do in a window at a stage, the most disruptive first."""
    if stage == CREATION:
        return [(SET_UP, WRITE)] if description.declared.concurrent_set_up else []
    maintenance = description.maintenance
    both = (*maintenance, WRITE) if description.model.rival_finish else (WRITE, *maintenance)  # a rival keeps a lock
    windows: list[Steps] = [both, (WRITE,), maintenance] if maintenance else [(WRITE,)]
    return windows + ([(REMOVE,)] if description.has_remove and stage.earlier_writes >= EARLIER_WRITES else [])


def steps_at(description: Description, stage: Stage) -> set[str]:
    """Return the steps that the subject and the rival can take at a stage."""
    steps = {step for window in windows_of(description, stage) for step in window}
    if stage == CREATION:
        return steps | ({SET_UP} if description.has_set_up else set())
    return steps | ({READ} if description.model.has_read else set())
