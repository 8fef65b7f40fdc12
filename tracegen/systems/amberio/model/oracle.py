"""Decides whether responses are possible: it keeps all states of the model that explain those seen so far.

There is more than one after an attempt whose outcome is unknown, and after concurrent steps whose order is unknown.
Later responses rule states out. When none is left, the server has done what the model does not allow.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import is_dataclass
from typing import Any, NamedTuple

from tracegen.systems.amberio.model.patterns import Learned, difference
from tracegen.systems.amberio.model.request import RULES, Request
from tracegen.systems.amberio.model.rules.limits import EXCEEDED
from tracegen.systems.amberio.model.rules.table import JOBS, READ_BACKS
from tracegen.systems.amberio.model.state import State
from tracegen.systems.amberio.model.steps import Chosen, Reply, Step


class Mismatch(Exception):
    """No state of the model explains a response. `kind` is the same for failures of the same cause."""

    def __init__(self, step: Step, text: str) -> None:
        super().__init__(f"{step!r:.1000}: {text}")
        self.kind = step.operation, text.partition(" is ")[0].rpartition(".")[2][:40]


class Prediction(NamedTuple):
    """A step fails with one of `errors`; or, unless `state` is None, leads to that state and this response."""

    errors: Sequence[str]
    state: State | None = None
    document: object = None
    otherwise: State | None = None
    has_choice: bool = False


class Observation(NamedTuple):
    """The response to a step, which came after `unknown` attempts that may have taken effect.

    If `is_last` is true, the step began after all steps that are concurrent with it had ended.
    """

    step: Step
    reply: Reply
    unknown: int = 0
    invocation: int = 0
    is_last: bool = False


def predict(state: State, step: Step, attempt: str = "", choice: bool = False) -> Prediction:
    """Apply the rule of a step. `state` is not changed."""
    rule = RULES[step.operation]
    request = Request(state if rule.is_read else state.copy(), step, attempt, choice)
    document = request.try_apply()
    if request.errors:
        return Prediction(request.errors + request.optional_errors, otherwise=request.otherwise)
    return Prediction(request.optional_errors, request.state, document, request.otherwise, request.has_choice)


def predictions(state: State, step: Step, attempt: str = "") -> list[Prediction]:
    """The same for each result of `Request.either`."""
    first = predict(state, step, attempt)
    return [first, predict(state, step, attempt, choice=True)] if first.has_choice else [first]


class Oracle:
    """The possible `states` of one cluster."""

    def __init__(self, state: State) -> None:
        self.states = [state]
        self._mismatches: list[Mismatch] = []

    def observe(self, concurrent: Sequence[Observation]) -> None:
        """Keep the states that some order of these steps leads to. Raises Mismatch, and changes nothing, if none."""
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
        """Keep the states both with and without the effect of a write. `observation` is None if it got no response."""
        before = self.states
        if observation:
            self.observe([observation])
        else:
            self.states = [each.state for state in before for each in predictions(state, step) if each.state]
        self.states = _distinct([*self.states, *before])

    def run_jobs(self, after: Step) -> list[Step]:
        """Do all background work that is due. Returns reads that match once the server has done it, too."""
        reads = [each for state in self.states for each in _run_jobs(state, after)]
        return list({repr(each): each for each in reads}.values())

    def read_back(self) -> Iterator[Step]:
        """Reads that show the whole state. Each must be observed before the next is taken."""
        for reads in READ_BACKS:
            yield from reads(self.states[0])

    def distinguishing_reads(self) -> Iterator[Step]:
        """Like `read_back`, but only the reads for which the states predict different responses."""
        for step in self.read_back():
            first, *others = (predict(state, step)._replace(state=None, otherwise=None) for state in self.states)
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
        """Background jobs may come between two steps."""
        yield from self._orders(state, pending) if pending else [state]
        if pending and list(_run_jobs(later := state.copy(), after)):
            yield from self._orders(later, pending)

    def _after(self, state: State, step: Step, reply: Reply) -> list[State]:
        """The possible states after a step with this response."""
        return [after for each in predictions(state, step) for after in self._matching(state, step, reply, each)]

    def _matching(self, state: State, step: Step, reply: Reply, prediction: Prediction) -> list[State]:
        errors, after, document, otherwise, _ = prediction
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
    """Even after a later write, a retry names the version that the first attempt made. Raises Mismatch."""
    found, made = (each.error or [*map(each.document.get, ("ETag", "VersionId"))] for each in (reply, first.reply))
    if found != made and not _is_applied_anew(state, first.step, reply):
        raise Mismatch(first.step, f"the result of a late retry is {found}; predicted: {made}")


def _is_applied_anew(state: State, step: Step, reply: Reply) -> bool:
    """May a retry with this response have met the effect of an earlier attempt, as another request would?

    Even an idempotent one is authorized again, and reads its source, or the version that it changes, again.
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
    """The work of one job may give another more to do."""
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
    """Are these parts of two states equal, given what each has learned? Which attempt chose a value does not count.

    Even the same `Chosen` may differ: one response can have shown it in one state, and another value in the other.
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
