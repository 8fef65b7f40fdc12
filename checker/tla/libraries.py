"""Reads TLA+ modules from a search path of folders and jars. The first entry that has a module provides it."""

import codecs
import re
import zipfile
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.support.resources import package_directory
from checker.support.text import read_text

COMMUNITY: Final = package_directory("checker") / "tla" / "community"
"""The folder with our substitutes for the most used operators of the TLA+ Community Modules. It is searched last."""
_IMPORTS: Final = re.compile(r"\b(?:EXTENDS|INSTANCE)\s+(\w+(?:\s*,\s*\w+)*)")
_IN_CODE: Final = re.compile(r'\(\*|\\\*.*|(?P<string>"(?:[^"\\\n]|\\.)*")')
_IN_COMMENT: Final = re.compile(r"\(\*|\*\)")


class _Unreadable(str):
    """The reason why a module cannot be read, in the place of its text. It matters only if a spec needs the module."""

    __slots__ = ()


def module_texts(search_path: Iterable[Path]) -> dict[str, str]:
    """Return the text of every TLA+ module in the given folders and jars, by the module's name.

    If a name occurs twice, the earlier entry wins. Raises CannotCheck if a folder or jar cannot be read.
    """
    texts: dict[str, str] = {}
    for library in search_path:
        try:
            texts = _texts(library) | texts
        except (OSError, UnicodeDecodeError, zipfile.BadZipFile) as error:
            raise CannotCheck(f"{library}: cannot be read ({error}); a library is a folder or a jar") from error
    return texts


def write_modules(texts: Mapping[str, str], folder: Path) -> Path:
    """Write each text to `<folder>/<name>.tla`, creating the folder if necessary, and return the folder."""
    folder.mkdir(parents=True, exist_ok=True)
    for name, text in texts.items():
        (folder / f"{name}.tla").write_text(text, encoding="utf-8")
    return folder


def has_foreign_encoding(folder: Path) -> bool:
    """Return whether a folder has a module in UTF-16. TLC reads only UTF-8, and needs a copy of such a module."""
    for path in filter(Path.is_file, folder.glob("*.tla")):
        with suppress(OSError), path.open("rb", buffering=0) as file:
            if file.read(2) in (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE):
                return True
    return False


def dependencies(texts: Mapping[str, str], module: str) -> dict[str, str]:
    """Return the entries of `texts` for a TLA+ module and for all that it extends or instantiates, at any depth.

    `texts` maps the names of modules to their source. The search is textual, so the result may include unneeded
    modules. Raises CannotCheck if one of them could not be read.
    """
    found: dict[str, str] = {}
    waiting = {module} & texts.keys()
    while waiting:
        name = waiting.pop()
        if isinstance(texts[name], _Unreadable):
            raise CannotCheck(texts[name])
        found[name] = texts[name]
        code = without_comments(texts[name][max(texts[name].find("----"), 0) :])  # prose may precede a module
        waiting |= (texts.keys() & re.findall(r"\w+", " ".join(_IMPORTS.findall(code)))) - found.keys()
    return found


def without_comments(text: str) -> str:
    """Return TLA+ text without its comments. Spaces replace block comments, so that lines and columns are preserved."""
    kept: list[str] = []
    depth, position = 0, 0
    while found := (_IN_COMMENT if depth else _IN_CODE).search(text, position):
        if depth:
            kept.append(_blanks(text[position : found.end()]))
        else:
            kept += text[position : found.start()], "  " if found[0] == "(*" else found["string"] or ""
        depth += (found[0] == "(*") - (found[0] == "*)")
        position = found.end()
    return "".join(kept) + (_blanks(text[position:]) if depth else text[position:])


def _blanks(text: str) -> str:
    return "\n".join(" " * len(line) for line in text.split("\n"))


def _texts(library: Path) -> dict[str, str]:
    if library.is_dir():
        return {path.stem: _text(path) for path in library.glob("*.tla")}
    with zipfile.ZipFile(library) as jar:
        return {Path(name).stem: jar.read(name).decode() for name in jar.namelist() if name.endswith(".tla")}


def _text(file: Path) -> str:
    try:
        return read_text(file)
    except CannotCheck as error:
        return _Unreadable(error)
