"""`amberio verify`: TLC judges a running cluster, on this machine."""

import asyncio
import base64
import tempfile
from math import inf
from pathlib import Path
from typing import Annotated, Final

import msgspec
import typer
from rich.text import Text

from impl.admin import verification
from impl.admin.snapshot import Sizes
from impl.cli.declaring import command, group
from impl.cli.output import progress, state
from impl.cli.session import Session

_EXIT_CODES: Final = {"accepted": 0, "refused": 1, "unchecked": 2}

app = group()


class _Traces:
    """The cluster's traces, through the admin API."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def sizes(self) -> Sizes:
        return msgspec.convert(self._session.admin("GET", "/traces"), Sizes)

    async def read(self, name: str, offset: int) -> bytes:
        node = name.partition(".")[0]
        return base64.b64decode(self._session.admin("GET", f"/nodes/{node}/traces/{name}", offset=offset))


@command(app, "verify", "verify --minutes 60 --out runs/today")
def verify(
    session: Session,
    minutes: Annotated[float, typer.Option(min=0, metavar="N", help="Judge the paths used in this time.")] = 10.0,
    out: Annotated[Path | None, typer.Option(metavar="DIR", help="Keep the traces and the HTML report.")] = None,
) -> None:
    """Replay the running cluster's traces against the specification.

    The whole history of each recent path is replayed. So all nodes must be up, and must have had trace.enabled since
    the cluster's first start.
    """
    since_ms = session.admin("GET", "/identity")["time_ms"] - int(minutes * 60_000)
    with tempfile.TemporaryDirectory(prefix="amberio-verify-") as scratch, progress("starting") as shown:
        verdict = asyncio.run(verification.verify(_Traces(session), out or Path(scratch), since_ms, shown.update, inf))
    session.show(
        verdict,
        *(f"{refusal.text}\n" for refusal in verdict.refused),
        *(f"could not check: {reason}" for reason in verdict.reasons),
        Text.assemble(state(verdict.status), f": {verdict.events:,} events on {verdict.traces:,} paths"),
        *([f"report: {out / verification.REPORT}"] if out and verdict.events else []),
    )
    raise typer.Exit(_EXIT_CODES[verdict.status])
