"""The exit codes of `checker`, one row for each command: for its help, and for `docs/reference/errors.md`."""

from typing import Final

from checker.cli.program import ExitCodes

EXIT_CODES: Final = {
    "verify": ExitCodes(
        "accepted",
        "refused: the summary and report.html say what, and why",
        "could not check: bad input, an inadequate run, no Java, or no time",
    ),
    "history": ExitCodes(
        "accepted",
        "refused: the output has the operations that cannot be explained",
        "could not check: bad input, a history that shows nothing, or no time",
    ),
    "new-spec": ExitCodes("the files are written", "", "the spec cannot be read or run, or the folder is not empty"),
    "model": ExitCodes(
        "every model holds, and every spec mutant is refuted",
        "a model or a spec mutant is wrong: the output names it",
        "could not check",
    ),
    "weaken": ExitCodes(
        "each weaker condition is noticed, or explained",
        "one is not: add a trace or a model that notices it",
        "could not check",
    ),
    "explore": ExitCodes(
        "no invariant is violated",
        "one is: the output has the behaviour that violates it",
        "could not check",
    ),
    "conditions": ExitCodes(
        "every part of every condition was evaluated",
        "some never were: they are listed, and need a trace that reaches them",
        "could not check",
    ),
}
