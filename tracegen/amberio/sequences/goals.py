"""The coverage goals of generated sequences.

Each operation must both succeed and be denied. Each permitted pair of two features, or of a feature and an operator
action, must occur in one run.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import combinations, product
from typing import Final, NamedTuple

from impl.api.iam.api import SERVICES
from impl.api.s3.operations import OPERATIONS
from tracegen.amberio.cluster.client.admin import endpoints
from tracegen.amberio.model.rules.buckets import NEVER_SET
from tracegen.amberio.model.steps import Step
from tracegen.amberio.sequences.actions.table import ACTIONS, SCRIPTS
from tracegen.amberio.sequences.draws.draw import DRAWS
from tracegen.amberio.sequences.features import FEATURES, Setup
from tracegen.amberio.sequences.run import SequenceResult
from tracegen.core.errors import HarnessError

TABLES: Final = {
    "S3 operations": [f"s3:{row.name}" for row in OPERATIONS],
    "IAM actions": [f"{'sts' if service == 'sts' else 'iam'}:{name}" for name, service in SERVICES.items()],
    "admin endpoints": [f"admin:{name}" for name in endpoints()],
}
"""The server's own tables of operations."""
OPERATOR_ACTIONS: Final = [
    f"operator:{name}" for name in (*ACTIONS, *SCRIPTS) if not name.startswith(("Check", "Create"))
]
"""The operator actions that count for coverage: all but those that only check something or prepare a feature."""
SUCCEEDS, DENIED = "succeeds", "is denied"
DENIALS: Final = frozenset(("403", "403 AccessDenied", "403 MissingAuthenticationToken"))
"""The errors that count as a denial. A response to HEAD has no code, and IAM sends the last to anonymous callers."""


class Goal(NamedTuple):
    """A pair of things that some generated run must cover.

    The pair is an operation and its outcome, two features, or an operator action and a feature used before it.
    """

    first: str
    second: str


EXCEPTIONS: Final[Mapping[str, list[Goal]]] = {
    "only real nodes run TLC; a run on processes requires this": [Goal("admin:GetVerificationReport", SUCCEEDS)],
    "a directory has no outage": [Goal("operator:PutDuringOutage", "directory_archive")],
    "the model does not predict tables whose bucket is hidden": [
        Goal(f"operator:{name}", "logged_tables") for name in ("SetLoggedBuckets", "GiveUpLog")
    ],
    "no user has a password": [Goal(f"iam:{verb}LoginProfile", SUCCEEDS) for verb in ("Get", "Delete")],
    "no bucket can have such a configuration": [
        Goal(f"s3:{verb}Bucket{name}", SUCCEEDS) for verb in ("Get", "Delete") for name in NEVER_SET
    ],
}
"""The goals that cannot be reached, by the reason."""


def all_goals() -> dict[str, list[Goal]]:
    """Return all coverage goals, grouped by the title of their line in the coverage report."""
    pairs = {
        "feature × feature": combinations(sorted(FEATURES), 2),
        "feature × operator action": product(OPERATOR_ACTIONS, FEATURES),
    }
    return {
        **{title: list(map(Goal._make, product(names, (SUCCEEDS, DENIED)))) for title, names in TABLES.items()},
        **{title: [goal for goal in map(Goal._make, own) if setup_for(goal)] for title, own in pairs.items()},
    }


def reached_by(result: SequenceResult, used_by: Mapping[int, set[str]]) -> Iterator[Goal]:
    """Yield the goals that a finished run has reached. See `goals_of`."""
    return goals_of(result.setup, ((each.step, each.reply.error) for each in result.observed), used_by)


def goals_of(setup: Setup, outcomes: Iterable[tuple[Step, str]], used_by: Mapping[int, set[str]]) -> Iterator[Goal]:
    """Yield the goals that a sequence of steps reaches, possibly with repetitions.

    A feature counts if it is configured, or once a step that uses it has succeeded.

    Args:
        outcomes: Each step with its error, which is "" if the step succeeded.
        used_by: The features that each step uses, by the step's number.
    """
    used = configured(setup)
    for step, error in outcomes:
        if not error or step.api == "invalid":  # which is meant to fail
            used |= used_by.get(step.number, set())
        yield Goal(step.operation, DENIED if error in DENIALS else error or SUCCEEDS)
        if step.api == "operator":
            yield from (Goal(step.operation, feature) for feature in used)
    yield from map(Goal._make, combinations(sorted(used), 2))


def configured(setup: Setup) -> set[str]:
    """Return the features of a setup that apply to all requests, and not just to some steps."""
    return {name for name in setup.features if FEATURES[name].is_configured}


def setup_for(names: Iterable[str]) -> Setup | None:
    """Return the smallest setup that allows all the named operations and features, or None if they conflict."""
    features = {DRAWS[name].feature if name in DRAWS else name for name in names} & FEATURES.keys()
    try:
        return Setup.named(0, max((FEATURES[name].nodes_min for name in features), default=1), ",".join(features))
    except HarnessError:
        return None
