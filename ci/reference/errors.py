"""The generator of docs/reference/errors.md, from each API's error classes and each command's table of exit codes."""

import inspect
from collections.abc import Iterable, Iterator, Mapping, Sequence
from types import ModuleType
from typing import Final

import checker.cli.main
import tracegen.cli.main
from impl.access.iam import errors as iam_errors
from impl.api.s3.wire.error_responses import NODE_ERRORS
from impl.base import errors, s3_errors
from impl.base.errors import AmberioError, ConfigError, InternalError, RegistryUnavailable
from impl.cli.program import EXIT_CODES, NODE_EXIT_CODES, PROGRAM
from impl.components.lakehouse.catalog import errors as iceberg_errors
from impl.components.logtier import errors as log_errors
from impl.components.volumes import errors as volume_errors

OF_COMMANDS: Final = (ConfigError, RegistryUnavailable)
"""The errors that only end a command and never reach a client, so the tables of API errors leave them out."""
_BEGIN: Final = """\
# Errors and exit codes

<!-- written by `make reference` -->

This page lists the errors of each API, with their causes and remedies, and the [exit codes](#exit-codes) of all
commands. Programs should test an error's code, because its message may change. If waiting helps, the response has the
header `Retry-After`.

An error does not always mean that a write had no effect. Where there is doubt, look at the header `x-amberio-outcome`:

- `failed` means that nothing was written.
- `unknown` means that the write may have taken effect, or still may. See
  [how to retry safely](apis.md#after-an-unknown-outcome).
"""
_S3: Final = """
## S3

The other APIs also use these codes for errors of authentication and permissions.
"""
_NATIVE: Final = """
## Native API

The body has the code, a message and the request's id: `{"error": {"code": …, "message": …, "request_id": …}}`. The
column "In S3" has the code that an S3 client gets for the same error.
"""
_IAM: Final = """
## IAM and STS

IAM and STS also return [the errors of S3](#s3) for a wrong signature, a denied request or an unavailable cluster.
"""
_ICEBERG: Final = """
## Iceberg catalog

The response's body has the error's type. An error that is not listed here has its [native code](#native-api) as its
type. After `CommitStateUnknownException` (500), load the table to see whether the commit was applied.
"""
_EXIT: Final = """
## Exit codes

A command that exits with 2, for example because of a wrong argument, prints the problem and a remedy on standard error.
The row `amberio` is for all commands that [administer a cluster](../operate/admin.md).
"""


def document() -> str:
    """Return the Markdown page that lists the errors of each API and the exit codes of each command."""
    lines = [_BEGIN, _S3.lstrip(), *_table(("Code", "Status", "Cause", "What to do"), _of_s3())]
    lines += [_NATIVE, *_table(("Code", "Status", "In S3", "Cause", "What to do"), _of_the_native_api())]
    of_iam = [(f"`{kind.code}`", str(kind.status), *_why(kind)) for kind in _defined_in(iam_errors)]
    lines += [_IAM, *_table(("Code", "Status", "Cause", "What to do"), of_iam)]
    lines += [_ICEBERG, *_table(("Type", "Status", "Cause", "What to do"), _of_iceberg()), _EXIT]
    lines += _table(("Command", "0", "1", "2"), _of_commands())
    return "\n".join(lines) + "\n"


def _of_s3() -> list[Sequence[str]]:
    rows = [(kind.code, str(kind.status), *_why(kind)) for kind in _defined_in(s3_errors)]
    known = {code for code, *_ in rows}
    others: dict[tuple[str, int], list[type[AmberioError]]] = {}
    for kind, (code, status) in NODE_ERRORS.items():
        if code not in known:
            others.setdefault((code, status), []).append(InternalError if kind is AmberioError else kind)
    for (code, status), same in others.items():
        named = ", ".join(f"`{kind.code}`" for kind in same)
        why = _why(same[0]) if len(same) == 1 else (f"In the native API: {named}.", "Usually, retry. See below.")
        rows.append((code, str(status), *why))
    return [(f"`{code}`", *rest) for code, *rest in sorted(rows)]


def _of_the_native_api() -> Iterator[Sequence[str]]:
    for kind in (*_defined_in(errors), *_defined_in(log_errors), *_defined_in(volume_errors)):
        in_s3 = next(NODE_ERRORS[base] for base in kind.__mro__ if base in NODE_ERRORS)
        yield f"`{kind.code}`", str(kind.status), f"`{in_s3.code}`", *_why(kind)


def _of_iceberg() -> Iterator[Sequence[str]]:
    for kind in _defined_in(iceberg_errors):
        assert issubclass(kind, iceberg_errors.CatalogError)
        yield f"`{kind.type}`", str(kind.status), *_why(kind)


def _of_commands() -> Iterator[Sequence[str]]:
    programs: Mapping[str, Mapping[str, Sequence[str]]] = {
        PROGRAM: dict.fromkeys(("start", "join", "quickstart", "cache"), NODE_EXIT_CODES),
        "amberio": {"": EXIT_CODES},
        "checker": checker.cli.main.EXIT_CODES,
        "tracegen": tracegen.cli.main.EXIT_CODES,
    }
    for program, commands in programs.items():
        for command, meanings in commands.items():
            yield f"`{f'{program} {command}'.strip()}`", *meanings


def _defined_in(module: ModuleType) -> list[type[AmberioError]]:
    """Return the error classes that a module defines, that have their own code, and that clients can receive."""
    classes = [value for value in vars(module).values() if isinstance(value, type) and issubclass(value, AmberioError)]
    own = [kind for kind in classes if kind.__module__ == module.__name__ and "code" in vars(kind)]
    return [kind for kind in own if kind not in (AmberioError, *OF_COMMANDS)]


def _why(kind: type[AmberioError]) -> tuple[str, str]:
    """Return an error's cause, from the first paragraph of its docstring or from its message, and its remedy."""
    description = vars(kind).get("__doc__") or vars(kind).get("message")
    assert description and kind.remedy, f"{kind.__name__}: say its cause in the docstring, and set `remedy`"
    cause = " ".join(inspect.cleandoc(description).split("\n\n")[0].split())
    return f"{cause.removesuffix('.')}.", kind.remedy


def _table(titles: Sequence[str], rows: Iterable[Sequence[str]]) -> list[str]:
    return [_row(titles), "|---" * len(titles) + "|", *map(_row, rows)]


def _row(cells: Sequence[str]) -> str:
    return f"| {' | '.join(cells)} |"
