"""The behaviours of a spec, as data."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from checker.behaviours.values import plain, shown
from checker.tla.printer import call_text
from checker.tla.tla_value import Value
from checker.verdict.scope import counted

TlaState = Mapping[str, Value]


@dataclass(frozen=True, slots=True)
class SpecStep:
    """A step of a behaviour, with the state that it leads to. The first step of each behaviour is called "Init".

    Attributes:
        action: The name of the action, which is also the name of the driver's method.
        alternatives: The other states to which the same action with the same arguments could have led.
    """

    action: str
    tla_arguments: tuple[Value, ...]
    tla_state: TlaState
    alternatives: tuple[TlaState, ...] = ()

    @property
    def arguments(self) -> tuple[Any, ...]:
        """A new copy of the action's arguments, as Python values."""
        return tuple(map(plain, self.tla_arguments))

    @property
    def state(self) -> dict[str, Any]:
        """A new copy of the spec's variables after the step, as Python values by name."""
        return {name: plain(value) for name, value in self.tla_state.items()}

    def __str__(self) -> str:
        return call_text(self.action, map(shown, self.arguments))


Behaviour = Sequence[SpecStep]


@dataclass(frozen=True, slots=True)
class Behaviours:
    """The random behaviours that `simulate` has generated from one spec.

    Attributes:
        spec: The name of the TLA+ module.
        actions: The names of each action's parameters, by the action's name, whether or not a behaviour takes it.
        steps_max: The number of steps after "Init" in a behaviour that does not end early.
    """

    spec: str
    seed: int
    actions: Mapping[str, Sequence[str]]
    all: Sequence[Behaviour]
    steps_max: int

    @property
    def never_taken(self) -> list[str]:
        """The actions that occur in no behaviour."""
        return sorted(self.actions.keys() - {step.action for steps in self.all for step in steps[1:]})

    @property
    def ended_early(self) -> int:
        """The number of behaviours that reached a deadlock, or a state in which a constraint forbids every step."""
        return sum(len(steps) <= self.steps_max for steps in self.all)

    def __str__(self) -> str:
        early = f"; {self.ended_early} ended early, at a deadlock or a constraint" if self.ended_early else ""
        return f"{counted(len(self.all), 'behaviour')} of {self.spec} (seed {self.seed}{early})"


def listing(steps: Behaviour) -> str:
    """Return the initial state of a behaviour and its steps, on numbered lines."""
    initial = ", ".join(f"{name} = {shown(value)}" for name, value in steps[0].state.items())
    return "\n".join(f"{number:4}  {step}" for number, step in enumerate([f"{steps[0]}: {initial}", *steps[1:]]))
