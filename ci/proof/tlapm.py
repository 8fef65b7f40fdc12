"""Runs `tlapm`, the proof manager of TLAPS, and reads its results. This module knows nothing about our specs."""

import os
import re
import shutil
import signal
import subprocess
from collections.abc import Generator, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from checker.errors import CannotCheck

WHERE_TO_GET: Final = "install TLAPS 1.6 or a pre-release of it from https://github.com/tlaplus/tlapm/releases"
DEFAULT_TIMEOUT_S: Final = 5
"""The time that tlapm gives the SMT solver for one obligation. Its option `--stretch` multiplies this time."""
HEAP_OPTIONS: Final = "s=8M,o=400"
"""Settings of OCaml's garbage collector that trade memory for time."""
WHOLE_MODULE: Final = (0, 0)


class Obligation(NamedTuple):
    """The result of one formula that a proof needs. `total` is the number of obligations in that run of tlapm."""

    line: int
    is_proved: bool
    reason: str
    total: int


@dataclass(frozen=True)
class Tlapm:
    """An installed tlapm.

    `version` is a release number, or the hash of a commit for a pre-release. `solver` names its SMT solver's release.
    """

    executable: str
    version: str
    solver: str

    def steps_without_proof(self, module: Path) -> list[int]:
        """Return the lines of the steps whose proof is missing or OMITTED.

        Raises CannotCheck if tlapm cannot read the module.
        """
        output = _output([self.executable, "--summary", module.name], module.parent)
        _, found, summary = output.partition(f'---- summary of module "{module.stem}"')
        if not found:
            raise CannotCheck(f"tlapm cannot read {module.name}:\n{output}")
        return [int(line) for line in re.findall(r"(?:missing|omitted)_proof_\d+ at line (\d+)", summary)]

    def prove(
        self, module: Path, timeout_s: float, lines: tuple[int, int] = WHOLE_MODULE
    ) -> Generator[Obligation, None, None]:
        """Yield the obligations of a module as they are decided. Closing the generator ends tlapm and its provers.

        The modules that it extends must be in the same folder, and are not checked. tlapm caches its results there.

        Args:
            timeout_s: The time for the SMT solver on one obligation.
            lines: The first and the last line to check.

        Raises:
            CannotCheck: tlapm has ended without deciding every obligation.
        """
        options = ["--method", "smt", "--stretch", str(timeout_s / DEFAULT_TIMEOUT_S), "--cache-dir", "cache"]
        with subprocess.Popen(
            [self.executable, *options, "--toolbox", *map(str, lines), module.name],
            cwd=module.parent,
            env={"OCAMLRUNPARAM": HEAP_OPTIONS, **os.environ},
            stdin=subprocess.PIPE,  # in this mode, tlapm listens for commands
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        ) as process:
            try:
                assert process.stdout is not None
                yield from obligations(process.stdout)
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)


def locate() -> Tlapm:
    """Return the tlapm on the PATH. Raises CannotCheck if there is none with a solver, or it is older than 1.6."""
    if (executable := shutil.which("tlapm")) is None:
        raise CannotCheck(f"there is no tlapm on the PATH; {WHERE_TO_GET}")
    version = _output([executable, "--version"], Path.cwd()).strip()
    release = re.match(r"v?(\d+)\.(\d+)", version)
    if release and (int(release[1]), int(release[2])) < (1, 6):
        raise CannotCheck(f"tlapm {version} can prove FALSE (tlapm issue 200); {WHERE_TO_GET}")
    solver = re.search(r'^SMT version == "(\w+) version ([\d.]+)', _output([executable, "--config"], Path.cwd()), re.M)
    if solver is None:
        raise CannotCheck(f"`tlapm --config` shows no version of an SMT solver; {WHERE_TO_GET}")
    return Tlapm(str(Path(executable).absolute()), version, f"{solver[1]} {solver[2]}")


def obligations(output: Iterable[str]) -> Iterator[Obligation]:
    """Yield the decided obligations in the lines that `tlapm --toolbox` prints.

    Raises CannotCheck at the end of the output, unless it has announced some obligations and has decided them all.
    """
    total, decided, fields, messages = 0, set[str](), dict[str, str](), list[str]()
    for line in output:
        if field := re.fullmatch(r"@!!(\w+):(.*)\n", line):
            fields[field[1]] = field[2]
        elif line == "@!!BEGIN\n":
            fields = {}
        elif line != "@!!END\n":
            messages.append(line)
        elif fields["type"] == "obligationsnumber":
            total = int(fields["count"])
        elif fields.get("status") in ("proved", "trivial", "failed"):
            decided.add(fields["id"])
            first_line = int(fields["loc"].partition(":")[0])
            yield Obligation(first_line, fields["status"] != "failed", fields.get("reason", ""), total)
    if not decided or len(decided) != total:
        raise CannotCheck(f"tlapm has decided {len(decided)} of {total} obligations:\n{''.join(messages[-20:])}")


def _output(command: list[str], folder: Path) -> str:
    return subprocess.run(
        command, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
    ).stdout
