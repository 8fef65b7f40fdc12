"""`amberio verify`: TLC checks a running cluster, on this machine."""

import asyncio
import base64
import tempfile
import time
from collections.abc import Callable, Sequence
from math import inf
from pathlib import Path
from typing import Annotated, Final

import msgspec
import typer
from rich.text import Text

from impl.cli.declarations import command, group
from impl.cli.output import state
from impl.cli.program import warn
from impl.cli.session import Session
from impl.host.progress import progress
from impl.services.admin import verification
from impl.services.admin.snapshot import PIECE_BYTES, Sizes, read_piece
from impl.services.admin.verification import VerificationResult

_EXIT_CODES: Final = {"accepted": 0, "refused": 1, "unchecked": 2}
POLL_S: Final = 0.5

app = group()


class _Traces:
    """A reader of trace files: members' files through the admin API, and removed nodes' from `directories`."""

    def __init__(self, session: Session, directories: Sequence[Path]) -> None:
        self._session = session
        self._kept = {file.name: file for directory in directories for file in directory.glob("*.ndjson")}

    async def sizes(self) -> Sizes:
        of_members = self._session.admin("GET", "/traces")
        self._kept = {name: file for name, file in self._kept.items() if name not in of_members}
        kept = {name: size_bytes for name, file in self._kept.items() if (size_bytes := _whole_lines_bytes(file))}
        return msgspec.convert(of_members | kept, Sizes)

    async def read(self, name: str, offset: int) -> bytes:
        if name in self._kept:
            return read_piece(self._kept[name], offset)
        node = name.partition(".")[0]
        return base64.b64decode(self._session.admin("GET", f"/nodes/{node}/traces/{name}", offset=offset))


def _whole_lines_bytes(file: Path) -> int:
    """Return a file's length up to its last newline. A node that was killed may have left half a line."""
    start = max(0, file.stat().st_size - PIECE_BYTES)
    return start + read_piece(file, start).rfind(b"\n") + 1


def _run_pass(session: Session, url: str, out: Path | None, on_stage: Callable[[str], None]) -> VerificationResult:
    """Have a cluster with continuous verification check its new events now, and return the result.

    The check cannot run here, because only the cluster has the checkpoint of the traces that it has deleted.
    """
    status = session.admin("POST", url)
    while status["verdict"] is None:
        if status["stage"] is None:  # the node has restarted
            return VerificationResult(status="unchecked", reasons=["the verification was interrupted; try again"])
        on_stage(status["stage"])
        time.sleep(POLL_S)
        status = session.admin("GET", url)
    verdict = msgspec.convert(status["verdict"], VerificationResult)
    if status["refusals"]:
        verdict.status, verdict.reasons = "refused", []
        warn(*(f"a refusal is kept on the verifying node until you remove it: {each}" for each in status["refusals"]))
    if out and verdict.events:
        out.mkdir(parents=True, exist_ok=True)
        (out / verification.REPORT).write_text(session.admin("GET", f"{url}/report"), encoding="utf-8")
    return verdict


@command(app, "verify", "verify --minutes 60 --out runs/today")
def verify(
    session: Session,
    minutes: Annotated[
        float, typer.Option(min=0, metavar="N", help="Check the objects that were used in the last N minutes.")
    ] = 10.0,
    out: Annotated[
        Path | None, typer.Option(metavar="DIR", help="Keep the traces and the HTML report in this directory.")
    ] = None,
    removed: Annotated[
        list[Path] | None,
        typer.Option(
            metavar="DIR", exists=True, file_okay=False, help="Read the traces of removed nodes from this directory."
        ),
    ] = None,
) -> None:
    """Check the cluster's traces against the specification.

    All nodes must be up. A cluster with trace.verify_every_s checks what it has traced since its last pass; it counts
    as refused while it keeps an earlier refusal, and --out gets only the report.

    Otherwise, the whole history of each recent path is replayed. So the nodes must have had trace.enabled since the
    cluster's first start, and the traces of nodes that were removed are needed, too.
    """
    identity = session.admin("GET", "/identity")
    since_ms, url = identity["time_ms"] - int(minutes * 60_000), f"/nodes/{identity['node']}/verification"
    traces = _Traces(session, removed or ())
    with tempfile.TemporaryDirectory(prefix="amberio-verify-") as scratch, progress("starting") as shown:
        if session.admin("GET", url)["is_continuous"]:
            verdict = _run_pass(session, url, out, shown.update)
        else:
            verdict = asyncio.run(verification.verify(traces, out or Path(scratch), since_ms, shown.update, inf))
    session.show(
        verdict,
        *(f"{refusal.text}\n" for refusal in verdict.refused),
        *(f"could not check: {reason}" for reason in verdict.reasons),
        *([f"skipped: {verdict.skipped:,} events of paths whose past is not known"] if verdict.skipped else []),
        *(["nothing was traced since the last pass"] if verdict.status == "accepted" and not verdict.events else []),
        Text.assemble(state(verdict.status), f": {verdict.events:,} events on {verdict.traces:,} paths"),
        *([f"report: {out / verification.REPORT}"] if out and verdict.events else []),
    )
    raise typer.Exit(_EXIT_CODES[verdict.status])
