"""Operator actions."""

from tracegen.systems.amberio.model.steps import Document
from tracegen.systems.amberio.sequences.draws.draw import Draw, draws


@draws("operator:PassDays", weight=2, feature="days")
def pass_days(draw: Draw) -> Document:
    return {"days": draw.pick(1, 1, 1, 2, 5)}


@draws("operator:RestartAll", feature="restarts")
def nothing(draw: Draw) -> Document:
    return {}
