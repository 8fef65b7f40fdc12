"""What generated sequences must show: each operation succeeding and denied, and each permitted pair in one run."""

import random
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from itertools import combinations, product
from typing import Final, NamedTuple

from impl.api.iam.api import SERVICES
from impl.api.s3.operations import OPERATIONS
from tracegen.core.errors import HarnessError
from tracegen.systems.amberio.model.rules.buckets import NEVER_SET
from tracegen.systems.amberio.sequences.actions.table import ACTIONS, SCRIPTS
from tracegen.systems.amberio.sequences.clients.admin import ENDPOINTS
from tracegen.systems.amberio.sequences.draws.draw import DRAWS
from tracegen.systems.amberio.sequences.features import FEATURES, Setup
from tracegen.systems.amberio.sequences.run import SequenceResult

TABLES: Final = {
    "S3 operations": [f"s3:{row.name}" for row in OPERATIONS],
    "IAM actions": [f"{'sts' if service == 'sts' else 'iam'}:{name}" for name, service in SERVICES.items()],
    "admin endpoints": [f"admin:{name}" for name in ENDPOINTS],
}
"""The server's own tables of operations."""
OPERATOR_ACTIONS: Final = [
    f"operator:{name}" for name in (*ACTIONS, *SCRIPTS) if not name.startswith(("Check", "Create"))
]
"""Without the steps that only check something, or prepare a feature."""
SUCCEEDS, DENIED = "succeeds", "is denied"
CLUSTER_EVERY: Final = 10
FAVOURED_MAX: Final = 16
FEATURES_MAX: Final = 30
"""With more in one run, each gets too few steps."""


class Goal(NamedTuple):
    """An operation and its outcome; two features; or an operator action and a feature that was used before it."""

    first: str
    second: str


EXCEPTIONS: Final[Mapping[str, list[Goal]]] = {
    "the report is made by a process that runs TLC": [Goal("admin:GetVerificationReport", SUCCEEDS)],
    "a directory has no outage": [Goal("operator:PutDuringOutage", "directory_archive")],
    "the model rebuilds only a cluster with its first members": [Goal("operator:Rebuild", "membership")],
    "no user has a password": [Goal(f"iam:{verb}LoginProfile", SUCCEEDS) for verb in ("Get", "Delete")],
    "no bucket can have such a configuration": [
        Goal(f"s3:{verb}Bucket{name}", SUCCEEDS) for verb in ("Get", "Delete") for name in NEVER_SET
    ],
}
"""The goals that cannot be reached, by the reason."""


def all_goals() -> dict[str, list[Goal]]:
    """By the line of the report."""
    pairs = {
        "feature × feature": combinations(sorted(FEATURES), 2),
        "feature × operator action": product(OPERATOR_ACTIONS, FEATURES),
    }
    return {
        **{title: list(map(Goal._make, product(names, (SUCCEEDS, DENIED)))) for title, names in TABLES.items()},
        **{title: [goal for goal in map(Goal._make, own) if _setup_for([goal])] for title, own in pairs.items()},
    }


def reached_by(result: SequenceResult) -> Iterator[Goal]:
    """A feature counts if it is configured, or once a step that uses it has succeeded."""
    used = {name for name in result.setup.features if FEATURES[name].is_configured}
    for step, reply, _ in result.observed:
        if not reply.error or step.api == "invalid":  # which is meant to fail
            used |= result.used.get(step.number, set())
        if not reply.error:
            yield Goal(step.operation, SUCCEEDS)
        elif reply.error in (
            "403",
            "403 AccessDenied",
            "403 MissingAuthenticationToken",
        ):  # IAM has the last for anonymous
            yield Goal(step.operation, DENIED)
        if step.api == "operator":
            yield from (Goal(step.operation, feature) for feature in used)
    yield from map(Goal._make, combinations(sorted(used), 2))


def directed_setup(missing: Iterable[Goal], seed: int) -> Setup:
    """A setup in which many of these goals can be reached. Its steps are drawn as always."""
    first, *others = random.Random(seed).sample(goals := sorted(missing), len(goals))
    chosen, best = [first], _setup_for([first])
    assert best is not None
    for goal in others:
        wider = _setup_for([*chosen, goal])
        if (
            wider
            and wider.nodes <= best.nodes
            and len(wider.features) <= FEATURES_MAX
            and len(wider.favoured) <= FAVOURED_MAX
        ):
            chosen, best = [*chosen, goal], wider
    best = replace(best, seed=seed, nodes=best.nodes if seed % CLUSTER_EVERY else 3)
    drawn = Setup.draw(seed, best.nodes).features
    for name in random.Random(seed).sample(drawn, len(drawn)):  # an operation may need more than its own feature
        wider = replace(best, features=(*best.features, name)).permitted()
        best = wider if set(best.features) < set(wider.features) and len(wider.features) <= FEATURES_MAX else best
    return best


def _setup_for(goals: Iterable[Goal]) -> Setup | None:
    """The smallest one with all that these goals need; None if that is not permitted."""
    names = {name for goal in goals for name in goal}
    favoured = sorted(names & DRAWS.keys())
    features = (names | {DRAWS[name].feature for name in favoured}) & FEATURES.keys()
    nodes = max((FEATURES[name].nodes_min for name in features), default=1)
    try:
        return replace(Setup.named(0, nodes, ",".join(features)), favoured=tuple(favoured))
    except HarnessError:
        return None
