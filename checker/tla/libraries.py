"""The search path for TLA+ modules: folders and jars, of which the first that has a module provides it."""

import zipfile
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.resources import package_directory

COMMUNITY: Final = package_directory("checker") / "community"
"""Our own definitions of the most used operators of the TLA+ Community Modules. It ends every search path."""


def module_texts(search_path: Iterable[Path]) -> dict[str, str]:
    """The text of each module on the path, by its name. Raises CannotCheck if a library cannot be read."""
    texts: dict[str, str] = {}
    for library in search_path:
        try:
            for name, content in _files(library).items():
                texts.setdefault(name, content.decode(errors="replace"))
        except (OSError, zipfile.BadZipFile) as error:
            raise CannotCheck(f"{library}: cannot be read ({error}); a library is a folder or a jar") from error
    return texts


def write_modules(search_path: Iterable[Path], folder: Path) -> Path:
    """Copy the modules on the path into one folder, and return it."""
    folder.mkdir(parents=True, exist_ok=True)
    for name, text in module_texts(search_path).items():
        (folder / f"{name}.tla").write_text(text, encoding="utf-8")
    return folder


def _files(library: Path) -> dict[str, bytes]:
    if library.is_dir():
        return {path.stem: path.read_bytes() for path in library.glob("*.tla")}
    with zipfile.ZipFile(library) as jar:
        return {Path(name).stem: jar.read(name) for name in jar.namelist() if name.endswith(".tla")}
