"""The operator's shell. `amberio` runs on a workstation of the site, and `ssh` runs a command on any machine."""

import os
import shlex
import subprocess
import time
from collections.abc import Collection
from pathlib import Path

from integration.support.manual import commands
from integration.week.site import Machine, Site

COMMAND_S = 600
RESOLVED_S = 180
_FUNCTIONS = """
amberio() { docker exec $(printf -- '--env %s ' ${!AWS_@} ${!AMBERIO_@}) "$workstation" amberio "$@"; }
ssh() { docker exec "${containers[$1]}" "${@:2}"; }
"""


class Terminal:
    """The operator's shell, which records every command and its output in the file `transcript`.

    `variables` holds the environment variables that every command gets.
    """

    def __init__(self, site: Site, workstation: Machine, transcript: Path) -> None:
        self.variables: dict[str, str] = {}
        self._site = site
        self._workstation = workstation
        self._transcript = transcript

    def run(self, line: str, codes: Collection[int] = (0,), **variables: str) -> str:
        """Run a shell command with additional environment `variables`, and return its standard output.

        Raises:
            AssertionError: The exit code is not in `codes`.
        """
        done = self._attempt(line, variables)
        assert done.returncode in codes, f"`{line}` exits with {done.returncode}:\n{done.stdout}{done.stderr}"
        return done.stdout

    def until(self, line: str, **variables: str) -> None:
        """Repeat a shell command until it succeeds, or raise AssertionError if it still fails after `RESOLVED_S`."""
        end_s = time.monotonic() + RESOLVED_S
        while time.monotonic() < end_s:
            if not self._attempt(line, variables).returncode:
                return
            time.sleep(3)
        self.run(line, **variables)

    def follow(self, url: str, after: str = "", codes: Collection[int] = (0,), **variables: str) -> str:
        """Run the commands of a code block in the manual, and return their combined standard output.

        The block is the first that follows the text `after` in the section `url`, which has the form `PAGE#ANCHOR`.
        Each command must exit with one of `codes`.
        """
        return "".join(self.run(line, codes, **variables) for line in commands(url, after))

    def _attempt(self, line: str, variables: dict[str, str]) -> subprocess.CompletedProcess[str]:
        containers = " ".join(f"[{each.address}]={each.container.id}" for each in self._site.machines)
        script = f"declare -A containers=({containers}); workstation={self._workstation.container.id}{_FUNCTIONS}{line}"
        inherited = {name: value for name, value in os.environ.items() if name == "PATH" or name.startswith("DOCKER_")}
        self._record(shlex.join(f"{name}={value}" for name, value in variables.items()), "$", line)
        done = subprocess.run(
            ["bash", "-euc", script],
            env=inherited | self.variables | variables,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=COMMAND_S,
        )
        self._record(f"exit code {done.returncode}\n{done.stdout}{done.stderr}")
        return done

    def _record(self, *words: str) -> None:
        with self._transcript.open("a") as file:
            print(time.strftime("%T"), *filter(None, words), file=file)
