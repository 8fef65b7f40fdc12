"""Invalid inputs, each in a request that is otherwise drawn as usual."""

from dataclasses import replace

from tracegen.amberio.model.rules.invalid import INVALID_INPUTS
from tracegen.amberio.model.steps import Document
from tracegen.amberio.sequences.draws.draw import DRAWS, Draw, draws, without_none


@draws("invalid:S3", weight=35, feature="invalid_input")
def invalid(draw: Draw) -> Document:
    name, wrong, _ = draw.pick(*INVALID_INPUTS)
    plain = Draw(draw.rng, replace(draw.state, features=frozenset()))  # other options might conflict with the wrong one
    valid = without_none(**DRAWS[f"s3:{name}"].parameters(plain))
    draw.account = plain.account
    return {"name": name, "wrong": wrong, "valid": valid}
