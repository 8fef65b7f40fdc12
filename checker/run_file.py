"""Reads a run's own record, run.json, and compares it with the run's traces and its clients' history."""

from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec

from checker.errors import CannotCheck
from checker.operations import HISTORY, Operation
from checker.resources import spec_file, specs
from checker.trace import manifest as manifests
from checker.trace.load import Traces


class ArchiveKeys(msgspec.Struct, frozen=True):
    """A key in the archive is `prefix` followed by a path. Only paths that begin with `paths` are checked.

    `modes` has the archive mode of the paths with each prefix; the longest one counts.
    """

    prefix: str
    paths: str
    modes: dict[str, str] = {}

    def mode_of(self, path: str) -> str | None:
        return self.modes.get(max(filter(path.startswith, self.modes), key=len, default=""))


class RunFile(msgspec.Struct, frozen=True):
    """The part of run.json that the checker reads; a run made by hand may have none.

    `operations` counts the clients' operations by outcome, `clients` has the number of each client's last operation,
    and `stopped` lists the nodes that ended cleanly when the run was over. `unchecked` is what its final checks
    left out. `manifest` is the path of the manifest that judges it. With `traces_only`, it need not have the history
    that the manifest would check. `final_readers` are the clients that read when all faults were healed, each request
    until it succeeded. With `archive`, the run has a record of the writes that arrived there.
    """

    id: str = ""
    scenario: str = ""
    manifest: str = ""
    traces_only: bool = False
    seed: int | None = None
    adequate: bool = True
    inadequate: list[str] = []
    problems: list[str] = []
    unchecked: list[str] = []
    operations: dict[str, int] = {}
    replication: dict[str, int] = {}
    clients: dict[str, int] = {}
    stopped: list[str] = []
    final_readers: list[str] = []
    archive: ArchiveKeys | None = None


def read_run_file(run_dir: Path) -> RunFile:
    """The run.json of a run, or the defaults if it has none. Raises CannotCheck if it is malformed."""
    path = run_dir / "run.json"
    if not path.is_file():
        return RunFile()
    try:
        return msgspec.json.decode(path.read_bytes(), type=RunFile)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise CannotCheck(f"{path}: {error}") from error


def manifest_of(run_dir: Path, given: Path | None = None) -> Path:
    """The manifest that the user has given, or that the run names, or the only one in ./spec. Raises CannotCheck.

    Amberio's own are named as in its repository, `spec/...`, wherever they are installed. If ./spec has a file of the
    same name, a run means Amberio's, and the user means that file.

    A manifest runs code: Python models, jars, and classes beside its modules. So a run only chooses among the user's
    own, in ./spec, and those installed with the checker. The working directory does not count if it is in the run.
    """
    if given is not None:
        is_installed = not given.exists() and given.is_relative_to("spec") and spec_file(given).is_file()
        return spec_file(given) if is_installed else given
    recorded = read_run_file(run_dir).manifest
    named = Path(recorded or manifests.find())
    for known in _manifests_in(specs()) if recorded else ():
        if named in (known, "spec" / known.relative_to(specs())):
            return named if named.absolute() == known else known
    is_in_run = Path("spec").absolute().is_relative_to(run_dir.resolve())
    for known in () if is_in_run else _manifests_in(Path("spec")):
        if known.absolute() == named.absolute():
            return known
    raise CannotCheck(
        f"{run_dir}: its manifest {named} is neither Amberio's nor in ./spec outside the run. A manifest can run code: "
        "name one that you trust with --manifest"
    )


def _manifests_in(folder: Path) -> list[Path]:
    return [*folder.glob("*.toml"), *folder.glob("*/manifest.toml")]


def contradictions(run: RunFile, traces: Traces, operations: Sequence[Operation]) -> Iterator[str]:
    """Contradictions between the records of a run, one line each."""
    yield from _miscounted(run, operations)
    yield from _unread(run, operations)
    yield from unstopped(run, traces)


def _miscounted(run: RunFile, operations: Sequence[Operation]) -> Iterator[str]:
    """Where the history differs from what was counted while it was recorded."""
    found = Counter[str](operation.outcome for operation in operations)
    found["total"] = len(operations)
    for outcome, count in run.operations.items():
        if found[outcome] != count:
            yield (
                f"run.json counts {count:,} operations ({outcome}), but {HISTORY} has {found[outcome]:,}: they are of "
                "two runs, or the history is not whole"
            )
    last = {operation.client: operation.op for operation in operations}
    for client in sorted(run.clients.keys() | last.keys() if run.clients else ()):
        if run.clients.get(client) != last.get(client):
            yield (
                f"by run.json the last operation of {client} was {run.clients.get(client, 'none')}, but {HISTORY} ends "
                f"with {last.get(client, 'none')}"
            )


def _unread(run: RunFile, operations: Sequence[Operation]) -> Iterator[str]:
    """What cannot be read when nothing is broken is lost."""
    for client in run.final_readers:
        last = {(each.kind, each.path, each.of_version): each for each in operations if each.client == client}
        if not last:
            yield f"by run.json {client} made final reads, but {HISTORY} has none"
        for read in last.values():
            if read.outcome != "ok":
                response = read.status or "no answer"
                yield f"the final {read.kind} of {read.path} failed for good: {read.id} got {response}"


def unstopped(run: RunFile, traces: Traces) -> Iterator[str]:
    """Nodes that ended cleanly, but whose last trace does not show it."""
    last = {file.node: file for file in traces.files}  # files are sorted by incarnation, so the last one wins
    for node in run.stopped:
        if node not in last:
            yield f"{node} ended cleanly, but has no trace"
        elif not last[node].has_stop:
            yield f"{node} ended cleanly, but {last[node].path} has no end: it is not whole"
