"""Finds a plug-in: by its path, by the name of a shipped one, or by an entry point of an installed package."""

import importlib
import importlib.util
import inspect
import re
import sys
from collections.abc import Mapping
from importlib import metadata
from pathlib import Path
from types import ModuleType
from typing import Final

from checker.resources import package_directory
from tracegen.core.errors import HarnessError
from tracegen.core.system import System
from tracegen.systems.calling import describe
from tracegen.systems.declared import DeclaredSystem

ENTRY_POINTS: Final = "amberio.systems"
"""The group of entry points. Each names a subclass of System, or the path of a plug-in."""
HERE: Final = package_directory("tracegen.systems")
SHIPPED_IN: Final = (HERE, package_directory("amberio_examples"))
FILES: Final = ("system.py", "system.toml")
"""A folder is a plug-in if it has one of these."""
NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,62}")


def load(system: str, options: Mapping[str, str] | None = None) -> System:
    """The system of a file, a folder or a name, with these of its options set. Raises HarnessError."""
    try:
        name, source = _find(system)
        if isinstance(source, type):
            loaded = source(name, Path(inspect.getfile(source)).parent, options or {})
        elif source.suffix == ".toml":
            loaded = DeclaredSystem(name, source, options or {})
        else:
            loaded = _only_system(_module(source))(name, source.parent, options or {})
        _validate(loaded)
    except HarnessError:
        raise
    except (Exception, SystemExit) as error:
        raise HarnessError(f"{system} cannot be loaded: {describe(error)}") from error
    return loaded


def shipped() -> dict[str, Path]:
    """The plug-ins of this package and of `examples/`, by name."""
    return {folder.name: file for root in SHIPPED_IN for folder in sorted(root.glob("*/")) if (file := _file(folder))}


def _find(system: str) -> tuple[str, Path | type[System]]:
    if file := _file(Path(system).resolve()) or shipped().get(system):
        return file.parent.name if file.name in FILES else file.stem, file
    installed = metadata.entry_points(group=ENTRY_POINTS)
    if system not in installed.names:
        known = ", ".join(sorted({*shipped(), *installed.names}))
        raise HarnessError(f"there is no system {system!r}; give a .py or .toml file, its folder, or one of {known}")
    found = installed[system].load()
    if isinstance(found, type) and issubclass(found, System):
        return system, found
    if isinstance(found, str | Path) and (file := _file(Path(found).resolve())):
        return system, file
    raise HarnessError(f"the entry point {system} is {found!r}; it must be a subclass of System, or a plug-in's path")


def _file(path: Path) -> Path | None:
    candidates = (path, *(path / name for name in FILES))
    return next((file for file in candidates if file.suffix in (".py", ".toml") and file.is_file()), None)


def _module(file: Path) -> ModuleType:
    if file.is_relative_to(HERE):
        return importlib.import_module(".".join(file.relative_to(HERE.parents[1]).with_suffix("").parts))
    if str(file.parent) not in sys.path:
        sys.path.append(str(file.parent))  # like a script, it may import its neighbours
    spec = importlib.util.spec_from_file_location(re.sub(r"\W", "_", f"plugin{file}"), file)
    assert spec is not None and spec.loader is not None
    module = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def _only_system(module: ModuleType) -> type[System]:
    classes = {each for each in vars(module).values() if isinstance(each, type) and issubclass(each, System)}
    own = [each for each in classes if each.__module__ == module.__name__]
    if len(own) != 1:
        raise HarnessError(f"{module.__file__} defines {len(own)} subclasses of System; it must define one")
    return own[0]


def _validate(system: System) -> None:
    for attribute in ("nodes", "helpers", "ports", "workloads", "faults"):
        value = getattr(system, attribute)
        if isinstance(value, str) or (not value and attribute in ("nodes", "ports")):
            raise HarnessError(f"{system.name}: {attribute} is {value!r}; use a list of names")
    names = [*(system.running_at or system.nodes), *system.helpers]
    for name in names:
        if not NAME.fullmatch(name) or names.count(name) > 1:
            raise HarnessError(f"{system.name}: a node is called {name!r}; use distinct names of letters and digits")
    if system.manifest is not None and not (system.folder / system.manifest).is_file():
        raise HarnessError(f"{system.name}: its manifest {system.folder / system.manifest} does not exist")
    system.own_faults()
