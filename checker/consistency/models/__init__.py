"""The built-in models. docs/histories.md has the operations and the anomalies of each."""

from typing import Final

from checker.consistency.model import Model
from checker.consistency.models.registers import Register

_MODELS: Final[tuple[Model, ...]] = (Register(),)
BUILT_IN: Final = {model.name: model for model in _MODELS}
