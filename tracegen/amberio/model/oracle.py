"""The oracle, which decides whether the model allows the server's responses.

The oracle keeps all states of the model that explain the responses so far. There is more than one state after an
attempt whose outcome is unknown, and after concurrent steps whose order is unknown. Later responses rule states out.
When no state is left, the server has done something that the model does not allow.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import is_dataclass
from typing import Any, NamedTuple

from tracegen.amberio.model.patterns import Learned, difference
from tracegen.amberio.model.request import RULES, Check, Request
from tracegen.amberio.model.rules.limits import EXCEEDED
from tracegen.amberio.model.rules.table import JOBS, READ_BACKS
from tracegen.amberio.model.state import State
from tracegen.amberio.model.steps import Chosen, Reply, Step


class Mismatch(Exception):
    """The server has sent a response that no possible state of the model explains.

    The attribute `kind` is equal for failures with the same cause.
    """

    def __init__(self, step: Step, text: str) -> None:
        super().__init__(f"{step.name}: {text.rstrip()} (in {step!r:.1000})")
        self.kind = step.operation, text.partition(" is ")[0].rpartition(".")[2][:40]


class Prediction(NamedTuple):
    """The outcomes that the model allows for one step in one state.

    Attributes:
        errors: The errors with which the step may fail, such as "404 NoSuchKey".
        state: The state after a success, or None if the step must fail.
        document: The pattern of the successful response, or a `Reply` with an error that follows the step's effect.
        otherwise: An alternative state before the step, which is tried if the response does not match.
        has_choice: Whether the rule called `Request.either`, and so has a second prediction.
        checked: The permissions that the rule has checked.
    """

    errors: Sequence[str]
    state: State | None = None
    document: object = None
    otherwise: State | None = None
    has_choice: bool = False
    checked: Sequence[Check] = ()


class Observation(NamedTuple):
    """An executed step and the server's final response to it.

    Attributes:
        unknown: The number of earlier attempts whose outcome is unknown, and which may have taken effect.
        invocation: The number of the invocation id that all attempts shared.
        is_last: Whether the step began only after the other steps of its concurrent group had ended.
    """

    step: Step
    reply: Reply
    unknown: int = 0
    invocation: int = 0
    is_last: bool = False


def predict(state: State, step: Step, attempt: str = "", choice: bool = False, found: Any = None) -> Prediction:
    """Return the outcomes that the model allows for a step, without changing `state`.

    Args:
        attempt: A suffix for the names of server-chosen values, which tells a lost attempt from the final one.
        choice: The value that `Request.either` returns to the step's rule.
        found: The server's successful response, if it is known.
    """
    rule = RULES[step.operation]
    request = Request(state if rule.is_read else state.copy(), step, attempt, choice, found)
    document = request.try_apply()
    if request.errors:
        return Prediction(
            request.errors + request.optional_errors, otherwise=request.otherwise, checked=request.checked
        )
    return Prediction(
        request.optional_errors, request.state, document, request.otherwise, request.has_choice, request.checked
    )


def predictions(state: State, step: Step, attempt: str = "", found: Any = None) -> list[Prediction]:
    """Return all predictions for a step: one, or two if the step's rule branches on `Request.either`."""
    first = predict(state, step, attempt, found=found)
    return [first, predict(state, step, attempt, choice=True, found=found)] if first.has_choice else [first]


class Oracle:
    """A checker of one cluster's responses. `states` holds all model states that explain the responses so far."""

    def __init__(self, state: State) -> None:
        self.states = [state]
        self._mismatches: list[Mismatch] = []

    def observe(self, concurrent: Sequence[Observation]) -> None:
        """Check the responses to a group of concurrent steps, and advance the possible states past them.

        The group may be a single step. The new states result from all orders of the steps that explain the responses.

        Raises:
            Mismatch: No order explains the responses. The states are unchanged.
        """
        self._mismatches.clear()
        if concurrent[1:]:  # rules see that the first one is concurrent, too
            concurrent = [each._replace(step=each.step.but(is_concurrent=True)) for each in concurrent]
        pending = dict(enumerate(concurrent))
        possible = _distinct(after for state in self.states for after in self._orders(state, pending))
        if not possible and concurrent:
            if len(concurrent) > 1:
                results = "".join(f"\n  {each.step!r:.300}: {each.reply.error or 'success'}" for each in concurrent)
                self._mismatches[0].args = (f"{self._mismatches[0]}\nNo other order fits either:{results}",)
            raise self._mismatches[0]
        self.states = possible or self.states

    def observe_losable(self, step: Step, observation: Observation | None) -> None:
        """Observe a write that may have been lost, keeping the states both with and without its effect.

        Args:
            observation: The write's response, or None if it got none.

        Raises:
            Mismatch: The model does not allow the response.
        """
        before = self.states
        if observation:
            self.observe([observation])
        else:
            self.states = [each.state for state in before for each in predictions(state, step) if each.state]
        self.states = _distinct([*self.states, *before])

    def run_jobs(self, after: Step) -> list[Step]:
        """Apply the background work that is due after a step, such as expiry, to all possible states.

        Returns:
            Reads whose responses match the model once the server has done the same work.
        """
        reads = [each for state in self.states for each in _run_jobs(state, after)]
        return list({repr(each): each for each in reads}.values())

    def read_back(self) -> Iterator[Step]:
        """Yield read steps that together reveal the whole state of the cluster.

        The caller must pass the response to each step to `observe` before it takes the next step.
        """
        for reads in READ_BACKS:
            yield from reads(self.states[0])

    def distinguishing_reads(self) -> Iterator[Step]:
        """Yield the steps of `read_back` for which the possible states predict different responses.

        The caller must observe each response before it takes the next step. Iteration ends when one state is left.
        """
        for step in self.read_back():
            first, *others = (
                predict(state, step)._replace(state=None, otherwise=None, checked=()) for state in self.states
            )
            if not others:
                return
            if any(each != first for each in others):
                yield step

    def _orders(self, state: State, pending: Mapping[int, Observation]) -> Iterator[State]:
        for at, (step, reply, unknown, _, is_last) in pending.items():
            if is_last and len(pending) > 1:
                continue
            others = {other: each for other, each in pending.items() if other != at}
            last = step.but(is_repeated=True) if unknown else step  # rules see that it may be a retry
            for after in self._after(state, last, reply):
                yield from self._continued(after, step, others)
            if unknown and _is_applied_anew(state, step, reply):
                for lost in (each.state for each in predictions(state, step, f" of attempt {unknown}")):
                    if lost is not None and lost != state:
                        yield from self._continued(lost, step, others | {at: Observation(step, reply, unknown - 1)})

    def _continued(self, state: State, after: Step, pending: Mapping[int, Observation]) -> Iterator[State]:
        """Yield the possible states after the pending steps, with and without running background jobs first."""
        yield from self._orders(state, pending) if pending else [state]
        if pending and list(_run_jobs(later := state.copy(), after)):
            yield from self._orders(later, pending)

    def _after(self, state: State, step: Step, reply: Reply) -> list[State]:
        """Return the possible states after a step that got this response. The list is empty on a mismatch."""
        allowed = predictions(state, step, found=None if reply.error else reply.document)
        return [after for each in allowed for after in self._matching(state, step, reply, each)]

    def _matching(self, state: State, step: Step, reply: Reply, prediction: Prediction) -> list[State]:
        errors, after, document, otherwise, *_ = prediction
        if after and isinstance(document, Reply):  # an error after the effect, which may also come before it
            if reply.error == document.error:
                return [after, otherwise or state] if otherwise or reply.error in errors else [after]
            errors, after = [*errors, document.error], None
        if reply.error and any(reply.error in (error, error[:3]) for error in errors):
            return [state]
        if reply.error or after is None:
            predicted = " or ".join(dict.fromkeys([*errors, *(["success"] if after else [])]))
            text = f"{reply.error or 'success'} is the result; predicted: {predicted}. {reply.message}"
        else:
            learned = dict(after.learned)
            if not (differs := difference(document, reply.document, learned)):
                after = state.copy() if after is state and len(learned) > len(state.learned) else after
                after.learned = learned
                return [after]
            text = f"response{differs}"
        if otherwise is not None:
            return self._after(otherwise, step, reply)
        self._mismatches.append(Mismatch(step, text))
        return []


def check_late_retry(state: State, first: Observation, reply: Reply) -> None:
    """Check that a write which is retried after a later write returns its original ETag and version id.

    Args:
        first: The write and its original response.
        reply: The response to the retry.

    Raises:
        Mismatch: The responses differ, although the retry cannot have been executed as a new request.
    """
    found, made = (each.error or [*map(each.document.get, ("ETag", "VersionId"))] for each in (reply, first.reply))
    if found != made and not _is_applied_anew(state, first.step, reply):
        raise Mismatch(first.step, f"the result of a late retry is {found}; predicted: {made}")


def _is_applied_anew(state: State, step: Step, reply: Reply) -> bool:
    """Return whether a retry with this response may have run as a new request, after an earlier attempt's effect.

    Even an idempotent retry is authorized again, and reads again its source or the version that it changes.
    """
    rule = RULES[step.operation]
    reads_first = "CopySource" in step.parameters or step.name.endswith(("Tagging", "Acl", "Retention", "LegalHold"))
    if rule.is_idempotent and reply.error == EXCEEDED:
        return len(state.nodes) > 1  # there, the earlier attempt may take effect later
    if state.forgets_registers and state.nodes[1:] and reply.error:
        return not rule.is_read  # a fault may outlast the register that knows the first attempt
    fails_early = reply.error.startswith("403") or (bool(reply.error) and reads_first)
    return not rule.is_read and (not rule.is_idempotent or fails_early)


def _run_jobs(state: State, after: Step) -> Iterator[Step]:
    """Run the background jobs on `state` until none has work left, and yield the reads that show their effects.

    The jobs are repeated because one job may create work for another.
    """
    while reads := [each for job in JOBS for each in job(Request(state, after))]:
        yield from reads


def _distinct(states: Iterable[State]) -> list[State]:
    kept: list[State] = []
    for state in states:
        own = state.learned
        if not any(_is_same(state, each, own, own if each.learned == own else each.learned) for each in kept):
            kept.append(state)
    return kept


def _is_same(one: Any, other: Any, of_one: Learned, of_other: Learned) -> bool:
    """Return whether parts of two states are equal, given the server-chosen values that each state has learned.

    Which attempt chose a value does not matter. Conversely, the same `Chosen` may have different values in the two
    states, because the states may have learned it from different responses.
    """
    if one is of_one or (of_one is of_other and one == other):
        return True
    if type(one) is not type(other):
        return bool(one == other)
    if isinstance(one, Chosen):
        return bool(of_one.get(one) == of_other.get(other))
    if is_dataclass(one):
        one, other = vars(one), vars(other)
    if isinstance(one, dict):
        is_aligned = one.keys() == other.keys()
        one, other = list(one.items()), [(name, other[name]) for name in (one if is_aligned else other)]
    if not isinstance(one, list | tuple) or len(one) != len(other):
        return bool(one == other)
    return all(_is_same(*pair, of_one, of_other) for pair in zip(one, other, strict=True))
