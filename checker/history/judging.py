"""Runs a model over a history, key by key, and turns its findings into a verdict."""

import time
import traceback
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from functools import partial
from operator import attrgetter
from typing import Any, Final, NamedTuple

import msgspec

from checker.errors import CannotCheck
from checker.history.deadline import within
from checker.history.history import History, Operation
from checker.history.model import Model
from checker.history.verdict import Anomaly, Status, Verdict

EXAMPLES_MAX: Final = 5  # anomalies of one name that a verdict describes
REASONS_MAX: Final = 10
NO_EVIDENCE: Final = "no successful operation saw the effect of another, so the history shows nothing"


class _Started(NamedTuple):
    keys: list[str]
    outcomes: dict[str, int]


class _Repeated(NamedTuple):
    """An anomaly that is only counted."""

    name: str
    key: str


class _Finished(NamedTuple):
    key: str
    observations: int


class _GivenUp(NamedTuple):
    reason: str


_Progress = _Started | Anomaly | _Repeated | _Finished | _GivenUp


def judge(model: Model, history: History, deadline_s: float | None = None) -> Verdict:
    """Judge a history within so many seconds, which its keys share; without a deadline, in this process, to the end.

    A malformed operation, an error in the model and the deadline are reasons in the verdict, not exceptions.
    """
    started = time.monotonic()
    by_key = defaultdict[str, list[Operation]](list)
    for operation in history.operations:
        by_key[operation.key if model.per_key else ""].append(operation)
    counts = Counter[str]()
    smallest_first = sorted(by_key.items(), key=lambda item: len(item[1]))
    tasks = [partial(_steps, model, key, own, counts) for key, own in smallest_first]
    outcomes = dict(Counter(map(attrgetter("outcome"), history.operations)))
    progress: list[_Progress] = [_Started(sorted(by_key), outcomes)]
    try:
        for step in (step for task in tasks for step in task()) if deadline_s is None else within(deadline_s, tasks):
            if deadline_s is not None and isinstance(step, Anomaly):
                counts[step.name] += 1  # for the next process; the current one counts in its own copy
            progress.append(step)
    except CannotCheck as error:
        progress.insert(0, _GivenUp(str(error)))
    return _verdict(model, progress, time.monotonic() - started)


def _steps(model: Model, key: str, operations: list[Operation], counts: Counter[str]) -> Iterator[_Progress]:
    """Judge one key. `counts` has the anomalies of all keys so far, by name."""
    operations.sort(key=attrgetter("invoke_us"))
    place = f"key {key}: " if key else ""
    try:
        _validate(model, operations)
        for anomaly in model.check(operations):
            counts[anomaly.name] += 1
            yield _tidy(anomaly, key) if counts[anomaly.name] <= EXAMPLES_MAX else _Repeated(anomaly.name, key)
        yield _Finished(key, model.observations([each for each in operations if each.outcome == "ok"]))
    except CannotCheck as error:
        yield _GivenUp(f"{place}{error}")
    except (Exception, SystemExit) as error:  # the model may be a user's
        frame = traceback.extract_tb(error.__traceback__)[-1]
        yield _GivenUp(f"{place}the model raised {error!r} at {frame.filename}:{frame.lineno}")


def _tidy(anomaly: Anomaly, key: str) -> Anomaly:
    witness = sorted({each.id: each for each in anomaly.witness}.values(), key=attrgetter("invoke_us", "id"))
    return Anomaly(anomaly.name, anomaly.explanation, tuple(witness), key or anomaly.key)


def _validate(model: Model, operations: Sequence[Operation]) -> None:
    by_function = defaultdict[str, list[Operation]](list)
    for each in operations:
        if each.outcome == "ok" and (each.return_us is None or each.return_us < each.invoke_us):
            raise CannotCheck(f"{each} has return_us {each.return_us}; it must be at least invoke_us, {each.invoke_us}")
        by_function[each.function].append(each)
    if not model.functions:
        return
    for function, own in by_function.items():
        if function not in model.functions:
            raise CannotCheck(f"{own[0]} is not in this model, which has {', '.join(model.functions)}")
        signature = model.functions[function]
        _check_type(own, "argument", signature.argument)
        _check_type([each for each in own if each.outcome == "ok"], "result", signature.result)


def _check_type(operations: Sequence[Operation], field: str, expected: Any) -> None:
    if expected is Any:
        return
    values = list(map(attrgetter(field), operations))
    try:
        msgspec.convert(values, list[expected])
    except msgspec.ValidationError:
        for operation, value in zip(operations, values, strict=True):
            try:
                msgspec.convert(value, expected)
            except msgspec.ValidationError as error:
                raise CannotCheck(f"{operation} has a wrong {field}: {error}") from None


def _verdict(model: Model, progress: Sequence[_Progress], elapsed_s: float) -> Verdict:
    start = next((step for step in progress if isinstance(step, _Started)), _Started([], {}))
    finished = [step for step in progress if isinstance(step, _Finished)]
    found = [step for step in progress if isinstance(step, (Anomaly, _Repeated))]
    reasons = [step.reason for step in progress if isinstance(step, _GivenUp)]
    observations = sum(step.observations for step in finished)
    if not (observations or found or reasons):
        reasons.append(NO_EVIDENCE)
    keys: dict[str, Status] = dict.fromkeys(start.keys, "undecided")
    keys.update((step.key, "accepted") for step in finished if observations)
    keys.update((step.key if model.per_key else "", "refused") for step in found)
    return Verdict(
        status="refused" if found else "undecided" if reasons else "accepted",
        model=model.name or type(model).__name__,
        promise=model.promise,
        anomalies=sorted((step for step in found if isinstance(step, Anomaly)), key=lambda each: len(each.witness)),
        anomaly_counts=dict(Counter(step.name for step in found)),
        reasons=reasons[:REASONS_MAX],
        outcomes=start.outcomes,
        observations=observations,
        keys=keys,
        elapsed_s=round(elapsed_s, 3),
    )
