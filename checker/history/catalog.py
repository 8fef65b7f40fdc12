"""Finds a model: a built-in one, one in a Python file, or one that an installed package offers."""

import copy
import hashlib
import re
import sys
from importlib.metadata import entry_points
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.history.cycles import Isolation
from checker.history.model import Model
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
from checker.history.models.sessions import SessionGuarantee, Sessions
from checker.history.models.sets import GrowOnlySet
from checker.history.models.spec import SpecModel
from checker.history.models.watch import Watch
from checker.operations import Operation
from checker.systems.amberio.model import VOLUME_GUARANTEES, Generations
from checker.systems.amberio.shared_cache import SharedCache
from checker.systems.blocks import BlockDevice, Guarantee
from checker.systems.s3.model import S3Bucket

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
    S3Bucket(),
    BlockDevice(()),
    Generations(),
    SharedCache(),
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
    "volume": BlockDevice(VOLUME_GUARANTEES),
}
OF_AMBERIO: Final = frozenset((Generations.name, SharedCache.name))
"""The names of the models that read the traces of Amberio's nodes, and so fit only this release's trace schema."""


def model_names() -> list[str]:
    """Return the names of the built-in models, followed by those that installed packages offer."""
    return [*BUILT_IN, *sorted(entry_points(group=ENTRY_POINTS).names - set(BUILT_IN))]


def find_model(name: str) -> Model:
    """Return the consistency model with this name.

    Args:
        name: A built-in model such as "register" or "blocks:prefix,stable-reads", an entry point in the group
            `amberio.models`, or the path of a ".py" file. The file is executed, and must set `MODEL` to an instance of
            `Model`. The path of a ".toml" file is a manifest, whose spec is then the model.

    Raises:
        CannotCheck: There is no such model, loading it fails, or it is not an instance of `Model`.
    """
    if (ours := re.sub("^list-append", "append", name)) in BUILT_IN:  # Elle's name
        return BUILT_IN[ours]
    family, _, guarantees = name.partition(":")
    if family == "blocks" and set(guarantees.split(",")) <= set(Guarantee):
        return BlockDevice([Guarantee(each) for each in guarantees.split(",")])
    if family == "session" and set(guarantees.split(",")) <= set(SessionGuarantee):
        return Sessions([SessionGuarantee(each) for each in guarantees.split(",")])
    if name.endswith(".toml"):
        return SpecModel(Path(name))
    is_file = name.endswith(".py")
    if not (Path(name).is_file() if is_file else name in model_names()):
        raise CannotCheck(
            f"there is no model {name!r}; name a Python file, a manifest, or one of {', '.join(model_names())}"
        )
    try:
        found = _model_in(Path(name).absolute()) if is_file else entry_points(group=ENTRY_POINTS)[name].load()
    except (Exception, SystemExit) as error:  # a user's exit code would look like a verdict
        raise CannotCheck(f"the model {name} cannot be loaded: {type(error).__name__}: {error}") from error
    if not isinstance(found, Model):
        raise CannotCheck(f"{name} provides {found!r}, not an instance of Model; a file ends with `MODEL = MyModel()`")
    model = copy.copy(found)
    model.name = name  # the verdict says how to find it again
    return model


def _model_in(file: Path) -> object:
    """Execute a Python file as a module, so that its classes can be pickled, and return its `MODEL` or None."""
    spec = spec_from_file_location(f"model_{hashlib.sha256(bytes(file)).hexdigest()[:16]}", file)
    assert spec and spec.loader
    module = sys.modules[spec.name] = module_from_spec(spec)
    spec.loader.exec_module(module)
    return getattr(module, "MODEL", None)


def describe(model_name: str, operation: Operation) -> str:
    """Return a one-line description of an operation, as the named model words it.

    Return `str(operation)` if the model is not built in or cannot decode the operation. No user's model is loaded.
    """
    try:
        return BUILT_IN[model_name.partition(":")[0]].describe(operation)
    except (KeyError, CannotCheck):
        return str(operation)
