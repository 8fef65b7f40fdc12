"""Finds a model: a built-in one, one in a Python file, or one that an installed package offers."""

import copy
import runpy
from importlib.metadata import entry_points
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.history.model import Model
from checker.history.models import BUILT_IN

ENTRY_POINTS: Final = "amberio.models"


def model_names() -> list[str]:
    """The built-in models, then the installed ones."""
    return [*BUILT_IN, *sorted(entry_points(group=ENTRY_POINTS).names - set(BUILT_IN))]


def find_model(name: str) -> Model:
    """The model of this name, or the `MODEL` of the file if the name ends in ".py". Raises CannotCheck."""
    if name in BUILT_IN:
        return BUILT_IN[name]
    is_file = name.endswith(".py")
    if not (Path(name).is_file() if is_file else name in model_names()):
        raise CannotCheck(f"there is no model {name!r}; name a Python file, or one of {', '.join(model_names())}")
    try:
        found = runpy.run_path(name).get("MODEL") if is_file else entry_points(group=ENTRY_POINTS)[name].load()
    except (Exception, SystemExit) as error:  # a user's exit code would look like a verdict
        raise CannotCheck(f"the model {name} cannot be loaded: {type(error).__name__}: {error}") from error
    if not isinstance(found, Model):
        raise CannotCheck(f"{name} provides {found!r}, not an instance of Model; a file ends with `MODEL = MyModel()`")
    model = copy.copy(found)
    model.name = name  # the verdict says how to find it again
    return model
