"""Translates PlusCal with the translator in the jar. The user's files are never changed."""

import re
import tempfile
from pathlib import Path
from typing import Final, NamedTuple

from checker.errors import CannotCheck
from checker.tla import sany
from checker.tla.libraries import without_comments, write_modules

_ALGORITHM: Final = re.compile(
    r"--(?:fair\s+)?algorithm\s+\w+\s*(?:[{;(\\\n]|(?:variables?|define|macro|procedure|fair|process|begin)\b)"
)
_TRANSLATION: Final = re.compile(r"(?s)BEGIN TRANSLATION[^\n]*(.*?)\\\*+\s*END TRANSLATION")


class Translation(NamedTuple):
    """The output of the PlusCal translator: the text of the translated module, and a proposed TLC configuration."""

    module: str
    config: str


def has_algorithm(module: str) -> bool:
    """Return whether the text of a TLA+ module contains a PlusCal algorithm."""
    return _ALGORITHM.search(module) is not None


def translation_in(module: str) -> str:
    """Return the PlusCal translation in a module's text, without comments and whitespace, or "" if there is none."""
    found = _TRANSLATION.search(module)
    return "".join(without_comments(found[1]).split()) if found else ""


def is_untranslated(module: str) -> bool:
    """Return whether the text of a module contains a PlusCal algorithm, but no translation to TLA+."""
    return has_algorithm(module) and not translation_in(module)


def translate(parser: sany.Parser, name: str, module: str) -> Translation:
    """Translate the PlusCal algorithm in the text `module` to TLA+, working on a scratch copy called `<name>.tla`.

    Raises CannotCheck, with the translator's message, if the translation fails.
    """
    with tempfile.TemporaryDirectory(prefix="pcal-") as scratch:
        folder = write_modules({name: module}, Path(scratch))
        ended, config = parser.run(folder, "pcal.trans", f"{name}.tla"), folder / f"{name}.cfg"
        output = ended.stdout + ended.stderr
        if ended.returncode != 0 or "Unrecoverable error" in output:
            reason = " ".join((output.partition("Unrecoverable error:")[2] or output).split()).removeprefix("-- ")
            raise CannotCheck(f"{name}.tla: its PlusCal cannot be translated: {reason}")
        proposed = config.read_text(encoding="utf-8") if config.exists() else ""
        return Translation((folder / f"{name}.tla").read_text(encoding="utf-8"), proposed)
