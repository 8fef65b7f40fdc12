"""The interface of a consistency model, and `check_history`, which runs a model on each key within a deadline."""

import copy
import time
import traceback
from abc import ABC, abstractmethod
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from operator import attrgetter
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Final, NamedTuple

import msgspec

from checker.errors import CannotCheck
from checker.history.adequacy import FINER_CLOCK, clock_gaps, in_client_order, workload_gaps
from checker.history.deadline import within
from checker.history.interpreter import attributes_of
from checker.operations import History, Operation, read_history
from checker.verdict import HISTORY, Anomaly, Check, Status

if TYPE_CHECKING:  # most histories have no traces, and these modules are slow to import
    from checker.trace.load import Traces
    from checker.trace.manifest import Manifest

EXAMPLES_MAX: Final = 5  # anomalies of one name that a verdict describes
REASONS_MAX: Final = 10
NO_EVIDENCE: Final = "no successful operation saw the effect of another, so the history shows nothing"
_OUR_PACKAGES: Final = ("checker.history.", "checker.systems.")
"""The packages whose models are known to behave the same after they have been copied to another process."""

Value = int | str


class Signature(NamedTuple):
    """The types that a model expects for a function's argument, and for its result if the outcome is "ok".

    Any type that msgspec understands may be used, as in `Signature(result=int | None)`. Values are checked, not
    converted: the model gets them as they were recorded.
    """

    argument: Any = Any
    result: Any = Any


class TracedRun(NamedTuple):
    """A run's directory, with its loaded traces and the manifest that maps their events to a specification."""

    directory: Path
    manifest: "Manifest"
    traces: "Traces"


class Model(ABC):
    """The base class of consistency models, which decide whether a history breaks a promise to clients.

    A subclass implements `check`, and usually sets `promise` and `functions`. Run it with `check_history`. For
    linearizability, subclass `SequentialModel` instead.

    Attributes:
        name: The model's name in verdicts. If it is "", the class's name is used.
        promise: One sentence for the report that states what the model checks.
        functions: The signature of each allowed function, by name. An operation that does not fit leaves its key
            unchecked. If the mapping is empty, any function and any value are allowed.
        per_key: Whether keys are independent objects. If true, `check` is called for each key; otherwise once for all.
        uses_traces: Whether `checker history` calls `check_run` for a run that has traces. `checker verify` always
            does.
        uses_times: Whether the promise depends on real time. If true, a history is not accepted if its clock is too
            coarse to order the operations.
        write_functions: The functions, or kinds of a transaction's steps, that change a key. If there are any, a
            history is not accepted unless reads could have shown the loss of most of its writes.
        read_functions: The functions, or kinds of steps, that show the state of a key.
        needs_final_read: Whether a read must follow every acknowledged write, and not only most of them.
    """

    name: str = ""
    promise: str = ""
    functions: ClassVar[Mapping[str, Signature]] = {}
    per_key: ClassVar[bool] = True
    uses_traces: ClassVar[bool] = False
    uses_times: bool = False
    write_functions: ClassVar[tuple[str, ...]] = ()
    read_functions: ClassVar[tuple[str, ...]] = ("read",)
    needs_final_read: ClassVar[bool] = False
    needs_witness: bool = True
    """Whether anomalies need a small witness, which may take most of a check's time to find.

    If only the verdict is shown, `check_history` sets this to False in a copy of the model.
    """

    @abstractmethod
    def check(self, operations: Sequence[Operation]) -> Iterable[Anomaly]:
        """Yield the anomalies among the operations of one key, or of all keys if `per_key` is false.

        Yield each anomaly as soon as it is found: at the deadline the check is killed, and what it has yielded is kept.
        The method may run in another process, so changes to `self` may be lost. It may be restarted for the same key,
        so it must be deterministic.

        Args:
            operations: Operations of all outcomes ("ok", "failed" and "unknown"), sorted by `invoke_us` and validated
                against `functions`.

        Raises:
            CannotCheck: The model cannot decide. The key is left unchecked, with the message as the reason.
        """

    def check_run(self, run: TracedRun) -> list[Check]:
        """Check a run that has traces, and return the result of each check that was made.

        By default only the history is checked, without a deadline. Override this to compare the history with the
        traces.

        Raises:
            CannotCheck: The run's files cannot be read.
        """
        return [check_history(self, read_history(run.directory))]

    def left_unchecked(self, run: TracedRun) -> list[str]:
        """Return notes on what else remains unchecked if `check_run` is skipped, as for a run without a history."""
        return []

    def describe(self, operation: Operation) -> str:
        """Return a one-line description of an operation, for reports."""
        return str(operation)

    def is_evidence(self, operation: Operation) -> bool:
        """Return whether a successful operation saw the effect of another operation.

        A history without any such operation is never accepted. By default, any result but None, [] and {} counts.
        """
        return operation.result not in (None, [], {})

    def observations(self, operations: Sequence[Operation]) -> int:
        """Return how many of a key's successful operations saw another's effect, according to `is_evidence`."""
        return sum(map(self.is_evidence, operations))


class ModelFamily(Model):
    """An included model whose name may be followed by a choice of guarantees, as in `session:monotonic-reads`."""

    @abstractmethod
    def with_guarantees(self, names: Sequence[str]) -> Model | None:
        """Return the model that checks the named guarantees, or None if one of the names is unknown."""


class ModelOfOneRelease(Model):
    """An included model that fits only this release's trace schema, and so cannot check the runs of other releases."""


class _Operations(list[Operation]):
    """A list of operations that is pickled field by field, which is several times faster than one by one."""

    def __reduce__(self) -> tuple[Any, ...]:
        return _from_columns, tuple(list(map(attrgetter(name), self)) for name in Operation.__struct_fields__)


def _from_columns(*columns: list[Any]) -> list[Operation]:
    names = Operation.__struct_fields__
    return [Operation(**dict(zip(names, row, strict=True))) for row in zip(*columns, strict=True)]


class _Repeated(NamedTuple):
    """An anomaly that is only counted, because the verdict already has enough examples with its name."""

    name: str
    key: str


class _Finished(NamedTuple):
    key: str
    observations: int


class _GivenUp(NamedTuple):
    reason: str


_Progress = Anomaly | _Repeated | _Finished | _GivenUp


def check_history(
    model: Model,
    history: History,
    deadline_s: float | None = None,
    *,
    stops_at_anomaly: bool = False,
    trusts_copy: bool = False,
    trusts_workload: bool = False,
) -> Check:
    """Check a history against a model, and return a result whose status is accepted, refused or unchecked.

    A malformed operation, an exception in the model and a missed deadline are reported in the result's `reasons`, and
    not raised. Anomalies found until then are kept. A history in which no operation saw another's effect is never
    accepted, and neither is one that was recorded in a way that hides anomalies (see adequacy.py).

    Args:
        deadline_s: The number of seconds that all keys share. The model and the history are then pickled, and the check
            runs in another process. With None, it runs to its end in this process.
        stops_at_anomaly: Whether to stop at the first anomaly, which may then lack a witness. The remaining keys stay
            unchecked.
        trusts_copy: Whether the other process has all that the model depends on, because the caller has changed no
            module. If not, a model that is not built in and has kept the deadline there is run again in this process,
            and that result counts.
        trusts_workload: Whether to skip the rules on how the history was recorded, because the caller has planned
            every operation.
    """
    began_s = time.monotonic()
    checked = partial(_check, model, stops_at_anomaly=stops_at_anomaly, trusts_copy=trusts_copy)
    check = checked(history, deadline_s)
    if trusts_workload or check.status != "accepted":
        return check
    reasons = list(clock_gaps(history.operations)) if model.uses_times else []
    if model.write_functions:
        functions = model.write_functions, model.read_functions
        reasons += workload_gaps(history, *functions, needs_final_read=model.needs_final_read)
    if model.uses_times and not reasons and (ordered := in_client_order(history.operations)):
        again = checked(History(ordered), deadline_s and began_s + deadline_s - time.monotonic())
        reasons = again.reasons or [
            f"if each client's operations keep their order where their times are equal, there is a {anomaly.name} "
            f"({anomaly.explanation.rstrip('.')}); {FINER_CLOCK}, so that successive times differ"
            for anomaly in again.anomalies[:1]
        ]
    if not reasons:
        return check
    return msgspec.structs.replace(check, reasons=reasons, keys=dict.fromkeys(check.keys, "unchecked"))


def _check(
    model: Model, history: History, deadline_s: float | None, *, stops_at_anomaly: bool, trusts_copy: bool
) -> Check:
    if stops_at_anomaly:
        model = copy.copy(model)
        model.needs_witness = False
    by_key = defaultdict[str, list[Operation]](_Operations)
    for operation in history.operations:
        by_key[operation.key if model.per_key else ""].append(operation)
    counts = Counter[str]()
    smallest_first = sorted(by_key.items(), key=lambda item: len(item[1]))
    tasks = [partial(_steps, model, key, own, counts) for key, own in smallest_first]
    outcomes = dict(Counter(map(attrgetter("outcome"), history.operations)))
    progress: list[_Progress] = []
    here = (step for task in tasks for step in task())
    try:
        for step in here if deadline_s is None else within(deadline_s, tasks, attributes_of(type(model))):
            if deadline_s is not None and isinstance(step, Anomaly):
                counts[step.name] += 1  # each of the other processes counts only its own anomalies
                step = step if counts[step.name] <= EXAMPLES_MAX else _Repeated(step.name, step.key)
            progress.append(step)
            if stops_at_anomaly and isinstance(step, Anomaly):
                break
    except CannotCheck as error:
        progress.insert(0, _GivenUp(str(error)))
    else:
        if deadline_s is not None and not (trusts_copy or type(model).__module__.startswith(_OUR_PACKAGES)):
            return _check(model, history, None, stops_at_anomaly=stops_at_anomaly, trusts_copy=True)
    return _result(model, progress, sorted(by_key), outcomes)


def _steps(model: Model, key: str, operations: list[Operation], counts: Counter[str]) -> Iterator[_Progress]:
    """Check one key, and yield its anomalies followed by `_Finished` or `_GivenUp`.

    `counts` has the number of anomalies of each name in all keys so far, and is updated.
    """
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
    witness = sorted(
        {each.id: each for each in anomaly.witness}.values(), key=lambda each: (each.invoke_us, str(each.id))
    )
    return msgspec.structs.replace(anomaly, witness=tuple(witness), key=key or anomaly.key)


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
            raise CannotCheck(f"{_located(own[0])} is not in this model, which has {', '.join(model.functions)}")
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
                raise CannotCheck(f"{_located(operation)} has a wrong {field}: {error}") from None


def _located(operation: Operation) -> str:
    return f"line {operation.source_line}: {operation}" if operation.source_line else str(operation)


def _result(model: Model, progress: Sequence[_Progress], all_keys: Sequence[str], outcomes: dict[str, int]) -> Check:
    finished = [step for step in progress if isinstance(step, _Finished)]
    found = [step for step in progress if isinstance(step, (Anomaly, _Repeated))]
    reasons = [step.reason for step in progress if isinstance(step, _GivenUp)]
    observations = sum(step.observations for step in finished)
    if not (observations or found or reasons):
        reasons.append(NO_EVIDENCE)
    keys: dict[str, Status] = dict.fromkeys(all_keys, "unchecked")
    keys.update((step.key, "accepted") for step in finished if observations)
    keys.update((step.key if model.per_key else "", "refused") for step in found)
    return Check(
        HISTORY,
        model=model.name or type(model).__name__,
        promise=model.promise,
        anomalies=sorted((step for step in found if isinstance(step, Anomaly)), key=lambda each: len(each.witness)),
        anomaly_counts=dict(Counter(step.name for step in found)),
        reasons=reasons[:REASONS_MAX],
        outcomes=outcomes,
        observations=observations,
        keys=keys,
    )
