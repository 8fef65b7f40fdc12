"""Finds a model: a built-in one, one in a Python file, or one that an installed package offers.

The built-in models know no system. Those of checker/systems are registered in pyproject.toml, as any package registers
its own, and are imported only when they are named. The two kinds together are the *included* models.
"""

import copy
import hashlib
import re
import sys
from collections.abc import Callable
from functools import cache, partial
from importlib import metadata
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.history.cycles import Isolation
from checker.history.model import Model, ModelFamily
from checker.history.models.append import AppendLists
from checker.history.models.bank import Bank, BankTotals
from checker.history.models.counter import Counter, CounterBounds
from checker.history.models.key_value import KeyValue
from checker.history.models.lock import ExpiringLock, Lock
from checker.history.models.long_fork import LongFork
from checker.history.models.mutex import Mutex
from checker.history.models.queues import AtLeastOnceQueue, FifoQueue, UnorderedQueue
from checker.history.models.registers import CasRegister, Register
from checker.history.models.rw_register import RwRegisters
from checker.history.models.sessions import Sessions
from checker.history.models.sets import GrowOnlySet
from checker.history.models.spec import SpecModel
from checker.history.models.watch import Watch
from checker.operations import Operation

FILE_SUFFIXES: Final = (".py", ".toml")
"""The endings of the names of models that are files."""
ENTRY_POINTS: Final = "amberio.models"
_MODELS: Final[tuple[Model, ...]] = (
    Register(),
    CasRegister(),
    KeyValue(),
    Counter(),
    CounterBounds(),
    GrowOnlySet(),
    FifoQueue(),
    UnorderedQueue(),
    AtLeastOnceQueue(),
    Mutex(),
    Lock(),
    ExpiringLock(),
    Bank(),
    BankTotals(),
    Watch(),
    Sessions(),
    LongFork(),
    *map(AppendLists, Isolation),
    *map(RwRegisters, Isolation),
    *(
        model(level, has_sessions=True)
        for model in (AppendLists, RwRegisters)
        for level in Isolation
        if level < Isolation.STRICT_SERIALIZABLE  # which implies the order of sessions
    ),
)
BUILT_IN: Final = {model.name: model for model in _MODELS} | {
    "append": AppendLists(Isolation.STRICT_SERIALIZABLE),
    "rw-register": RwRegisters(Isolation.STRICT_SERIALIZABLE),
}


def model_names() -> list[str]:
    """Return the names of the included models, followed by those that other installed packages offer."""
    included = included_names()
    return [*included, *sorted(metadata.entry_points(group=ENTRY_POINTS).names - set(included))]


def included_names() -> list[str]:
    """Return the names of the models that come with Amberio, without importing any of them."""
    return [*BUILT_IN, *sorted(_own_entry_points().names)]


def included_model(name: str) -> Model | None:
    """Return the model of this name that comes with Amberio, or None. No other package's code is loaded.

    Raises CannotCheck if the model cannot be loaded.
    """
    if name in _own_entry_points().names:
        return _loaded(name, _own_entry_points()[name].load)
    return BUILT_IN.get(name)


def find_model(name: str) -> Model:
    """Return the consistency model with this name.

    Args:
        name: An included model such as "register" or "blocks:prefix,stable-reads", an entry point in the group
            `amberio.models`, or the path of a ".py" file. The file is executed, and must set `MODEL` to an instance of
            `Model`. The path of a ".toml" file is a manifest, whose spec is then the model.

    Raises:
        CannotCheck: There is no such model, loading it fails, or it is not an instance of `Model`.
    """
    if model := included_model(re.sub("^list-append", "append", name)):  # Elle's name
        return model
    family, _, guarantees = name.partition(":")
    base = included_model(family)
    if isinstance(base, ModelFamily) and base.name == family and (model := base.with_guarantees(guarantees.split(","))):
        return model
    if name.endswith(".toml"):
        return SpecModel(Path(name))
    is_file = name.endswith(".py")
    if not (Path(name).is_file() if is_file else name in model_names()):
        raise CannotCheck(
            f"there is no model {name!r}; name a Python file, a manifest, or one of {', '.join(model_names())}"
        )
    if is_file:
        model = copy.copy(_loaded(name, partial(_model_in, Path(name).absolute())))
    else:
        model = copy.copy(_loaded(name, metadata.entry_points(group=ENTRY_POINTS)[name].load))
    model.name = name  # the verdict says how to find it again
    return model


@cache
def _own_entry_points() -> metadata.EntryPoints:
    """Return the models that Amberio's own distribution registers. No other package can take their names."""
    try:
        return metadata.distribution("amberio").entry_points.select(group=ENTRY_POINTS)
    except metadata.PackageNotFoundError:
        return metadata.EntryPoints()


def _loaded(name: str, load: Callable[[], object]) -> Model:
    try:
        found = load()
    except (Exception, SystemExit) as error:  # a user's exit code would look like a verdict
        raise CannotCheck(f"the model {name} cannot be loaded: {type(error).__name__}: {error}") from error
    if not isinstance(found, Model):
        raise CannotCheck(f"{name} provides {found!r}, not an instance of Model; a file ends with `MODEL = MyModel()`")
    return found


def _model_in(file: Path) -> object:
    """Execute a Python file as a module, so that its classes can be pickled, and return its `MODEL` or None."""
    spec = spec_from_file_location(f"model_{hashlib.sha256(bytes(file)).hexdigest()[:16]}", file)
    assert spec and spec.loader
    module = sys.modules[spec.name] = module_from_spec(spec)
    spec.loader.exec_module(module)
    return getattr(module, "MODEL", None)


def describe(model_name: str, operation: Operation) -> str:
    """Return a one-line description of an operation, as the named model words it.

    Return `str(operation)` if the model is not included or cannot decode the operation. No user's model is loaded.
    """
    try:
        model = included_model(model_name.partition(":")[0])
        return model.describe(operation) if model else str(operation)
    except (KeyError, CannotCheck):
        return str(operation)
