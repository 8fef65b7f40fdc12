"""What users see of an operator's actions: in most cases nothing. `sequences/actions/` executes them."""

from tracegen.systems.amberio.model.request import Request, rule


@rule("operator:PassDays")
def pass_days(request: Request) -> None:
    request.state.day += request["days"]


@rule("operator:RestartAll")
def restart(request: Request) -> None:
    request.check("restarts" in request.state.features, "memory would be lost")
