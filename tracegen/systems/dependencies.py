"""Builds the Python environment that a script asks for in its inline metadata (PEP 723), with uv."""

import asyncio
import hashlib
import os
import re
import subprocess
import tomllib
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Final

import msgspec
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from uv import find_uv_bin

from checker.errors import CannotCheck
from checker.support.text import read_text
from checker.tla.user_cache import VARIABLE, user_cache
from tracegen.backends.spawning import die_with_parent
from tracegen.core.errors import HarnessError

_BLOCK: Final = re.compile(r"(?m)^# /// script$\s((?:^#(?:| .*)$\s)+)^# ///$")


@dataclass(frozen=True)
class Dependencies:
    """A description's inline script metadata.

    Attributes:
        block: The comment that holds the metadata, or "" if the description has none.
        packages: The names of the packages that the metadata lists.
    """

    block: str = ""
    packages: tuple[str, ...] = ()

    async def install(self) -> str:
        """Build the environment unless uv has cached it, and return its Python. Raise HarnessError if uv fails."""
        # uv keeps one environment for each path of a script, so each set of versions gets a script of its own.
        script = user_cache() / "applications" / f"{hashlib.sha256(self.block.encode()).hexdigest()[:16]}.py"
        _write_atomically(script, f"{self.block}\nimport sys\nprint(sys.executable)\n")
        command = (find_uv_bin(), "run", "--quiet", "--script", script)
        process = await asyncio.create_subprocess_exec(
            *command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, preexec_fn=die_with_parent
        )
        stdout, stderr = await process.communicate()
        if process.returncode:
            raise HarnessError(
                f"uv cannot install {', '.join(self.packages)}; correct the description's dependencies, or name an "
                f"environment that has them with --python:\n{stderr.decode(errors='backslashreplace').strip()}"
            )
        return os.fsdecode(stdout).strip()


def read_dependencies(file: Path, versions: Mapping[str, str]) -> Dependencies:
    """Return a description's metadata, in which each package that is a key of `versions` is pinned to that version.

    Raises:
        HarnessError: The file is unreadable, or the metadata or a version is malformed.
    """
    try:
        found = _BLOCK.search(read_text(file))
        if not found:
            return Dependencies()
        block, packages = found[0], []
        table = tomllib.loads(re.sub(r"(?m)^# ?", "", found[1]))
        for text in msgspec.convert(table.get("dependencies", []), list[str]):
            requirement = Requirement(text)
            packages.append(requirement.name)
            if requirement.name in versions:
                requirement.specifier = SpecifierSet(f"=={versions[requirement.name]}")
                block = re.sub(f"[\"']{re.escape(text)}[\"']", f"'{requirement}'", block)
    except CannotCheck as error:
        raise HarnessError(str(error)) from None
    except (ValueError, msgspec.ValidationError) as error:
        raise HarnessError(f"{file}: cannot read the dependencies in `# /// script`: {error}") from None
    return Dependencies(block, tuple(packages))


def python_for(script: Path, versions: Mapping[str, str]) -> str:
    """Return the Python of a cached environment that has a script's dependencies, and build it if necessary.

    `versions` overrides the versions of some of the packages. Raises `HarnessError` if they cannot be installed.
    """
    return asyncio.run(read_dependencies(script, versions).install())


def _write_atomically(file: Path, text: str) -> None:
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        with NamedTemporaryFile(dir=file.parent, delete=False) as draft:
            draft.write(text.encode())
        Path(draft.name).replace(file)
    except OSError as error:
        raise HarnessError(f"cannot write {file}: {error.strerror}; set {VARIABLE} to a writable directory") from None
