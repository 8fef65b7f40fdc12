"""The script behind `make reach`, which runs an undirected search, and reports what its runs have not reached."""

import ast
from collections import Counter
from collections.abc import Iterator, Sequence, Set
from pathlib import Path
from typing import Final

import typer

from checker.support.progress import Progress
from impl.api.iam.api import SERVICES
from impl.api.s3.operations import OPERATIONS
from tracegen.amberio.cluster.client.admin import endpoints
from tracegen.amberio.mutants.catalogue import SOURCES
from tracegen.amberio.search.aiming.change import server_sources
from tracegen.amberio.search.aiming.statements import statements_of
from tracegen.amberio.search.exploration import Exploration
from tracegen.amberio.sequences.draws.draw import DRAWS
from tracegen.amberio.sequences.features import FEATURES
from tracegen.search.engine import Limits, Search
from tracegen.search.strategy import SearchSpace

OUTPUT: Final = Path("build/reach")
TABLES: Final = {
    "S3 operations": [f"s3:{row.name}" for row in OPERATIONS],
    "IAM actions": [f"{'sts' if service == 'sts' else 'iam'}:{name}" for name, service in SERVICES.items()],
    "admin endpoints": [f"admin:{name}" for name in endpoints()],
}
"""The server's own tables of operations."""
DENIALS: Final = frozenset(("403", "403 AccessDenied", "403 MissingAuthenticationToken"))
"""The errors that count as a denial. A response to HEAD has no code, and IAM sends the last to anonymous callers."""


def main(minutes: float = 60, jobs: int = 2, seed: int = 1) -> None:
    """Search, and print the features, operations and statements that were reached. The exit code is the search's."""
    search = Search.of_system(SearchSpace("amberio", seed), OUTPUT, jobs=jobs)
    with Progress("reach") as progress:
        limits = Limits(seconds=60 * minutes)
        report = search.run(limits, False, observe=lambda *_: progress.notify(f"{search.report.runs} runs"))
    runs = search.strategy
    assert isinstance(runs, Exploration)
    print(*operation_lines(runs.exercised, runs.errors), sep="\n")
    print(*_statement_lines(runs.coverage.covering.keys(), Path(report.directory, "not-executed.txt")), sep="\n")
    print(f"\n{report.as_text()}")
    raise typer.Exit(report.verdict().exit_code)


def operation_lines(exercised: Set[str], errors: Set[tuple[str, str]]) -> Iterator[str]:
    """Yield the report's lines on features and operations. The arguments are as in `RunResult`."""
    denied = {operation for operation, error in errors if error in DENIALS}
    yield _line("features switched on", list(FEATURES), exercised)
    yield _line("operator actions taken", [name for name in DRAWS if name.startswith("operator:")], exercised)
    for title, names in TABLES.items():
        yield _line(f"{title} that succeeded", names, exercised)
        yield _line(f"{title} that were denied", names, denied)


def _line(title: str, names: Sequence[str], reached: Set[str]) -> str:
    missing = [name for name in names if name not in reached]
    return f"{title:36}{len(names) - len(missing):6} of {len(names)}" + (
        f"; not {', '.join(missing)}" if missing else ""
    )


def _statement_lines(executed: Set[int], listing: Path) -> Iterator[str]:
    """Yield a line for each package, and write the places of the statements that did not run to `listing`."""
    ran, there, missed = Counter[str](), Counter[str](), []
    for file, source in server_sources(SOURCES).items():
        for each in (each for each in statements_of(file, ast.parse(source)) if each.function):
            titles = ("statements in functions", "    " + "/".join(Path(file).parent.parts[:3]))
            there.update(titles)
            if each.id in executed:
                ran.update(titles)
            else:
                missed.append(f"{file}:{each.node.lineno}: {each.function}\n")
    listing.write_text("".join(missed), encoding="utf-8")
    yield from (f"{title:36}{ran[title]:6} of {count:<6}{ran[title] / count:5.0%}" for title, count in there.items())
    yield f"{listing} lists the statements that no run executed."


if __name__ == "__main__":
    typer.run(main)
