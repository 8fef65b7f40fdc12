"""Finds a plug-in: by its path, by the name of a shipped one, or by an entry point of an installed package."""

import difflib
import importlib
import importlib.util
import inspect
import re
import sys
from collections.abc import Mapping, Sequence
from importlib import metadata
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from checker.errors import missing_dependency
from checker.support.resources import package_directory
from tracegen.core.calling import describe
from tracegen.core.errors import HarnessError, ScenarioError
from tracegen.core.nemesis import GLOB_REMEDY, Capability, is_data_glob
from tracegen.core.redaction import MASK, redacted, with_environment
from tracegen.core.scenario import ClientLoad, Rotation, Scenario
from tracegen.core.system import System
from tracegen.faults.registry import PRESETS, declaration
from tracegen.runner.scenario_file import parse_scenario, read_toml, scenario_path
from tracegen.systems.declared import DeclaredSystem

ENTRY_POINTS: Final = "amberio.systems"
"""The entry point group in which packages register plug-ins, each as a subclass of `System` or as a path."""
HERE: Final = package_directory("tracegen.systems")
SHIPPED_IN: Final = (HERE, package_directory("amberio_examples"))
FILES: Final = ("system.py", "system.toml")
"""The file names that make a folder a plug-in, in order of preference."""
DEFAULT: Final = "amberio"
TOY: Final = HERE / "toy"
NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,62}")
_WHAT_IS_TESTED: Final = ("faults", "workloads", "manifest")
"""The attributes whose misspelling would make a run test something else without any error."""


def load(system: str, options: Mapping[str, str] | None = None) -> System:
    """Load and validate a system plug-in, and return an instance with these options.

    `system` is a .py or .toml file, a folder with `system.py` or `system.toml`, or the name of a built-in or installed
    plug-in. Loading a Python plug-in executes its code.

    Raises:
        HarnessError: The plug-in does not exist, cannot be loaded or is invalid.
    """
    try:
        name, source = _find(system)
        if isinstance(source, type):
            loaded = source(name, Path(inspect.getfile(source)).parent, options or {})
        elif source.suffix == ".toml":
            loaded = DeclaredSystem(name, source, options or {})
        else:
            loaded = _only_system(_module(source))(name, source.parent, options or {})
        _validate(loaded)
        loaded.check_options()
        loaded.source = str(Path(system).resolve()) if _file(Path(system)) else system
    except (Exception, SystemExit) as error:
        cause = missing_dependency(error) or describe(error)
        text = str(error) if isinstance(error, HarnessError) else f"{system} cannot be loaded: {cause}"
        raise HarnessError(redacted(text, with_environment(options or {}))) from error
    return loaded


def load_scenario(
    name_or_path: str, system: str | None = None, options: Mapping[str, str] | None = None
) -> tuple[System, Scenario]:
    """Load a scenario by name or path together with the plug-in that it names, and return both.

    A name is looked up in the folder `System.scenarios` of `system`, or else of the default plug-in.
    `system` and `options` override the plug-in and the options in the scenario's file.

    Raises:
        HarnessError: The scenario or the plug-in is missing or invalid.
    """
    is_named = Path(name_or_path).suffix != ".toml"
    path = scenario_path(name_or_path, load(system or DEFAULT, options).scenarios if is_named else Path())
    named, defaults = system_named_in(path)
    if masked := [name for name, value in defaults.items() if MASK in value and name not in (options or {})]:
        raise ScenarioError(
            f"{path}: the option {masked[0]} was not saved, as it has a secret; give --set {masked[0]}=..."
        )
    beside = path.parent / named
    if "/" in named and path.parent.resolve().name == "scenarios":  # it may have been copied here from a run
        folder = path.resolve().parents[1]
        beside = next(filter(_file, (beside, folder / Path(named).name, folder)), beside)
    loaded = load(
        system or (str(beside) if named != DEFAULT and _file(beside) else named), {**defaults, **(options or {})}
    )
    return loaded, scenario_for(loaded, path)


def system_named_in(path: Path) -> tuple[str, dict[str, str]]:
    """Return the plug-in that a scenario file names, by default "amberio", and its options, without loading it.

    Raises:
        ScenarioError: The file cannot be read, or these keys have the wrong types.
    """
    table = read_toml(path)
    system, options = table.get("system", DEFAULT), table.get("options", {})
    if not isinstance(system, str) or not isinstance(options, dict):
        raise ScenarioError(f"{path}: `system` must be a plug-in's name or path, and `options` a table")
    return system, {name: str(value) for name, value in options.items()}


def scenario_for(system: System, path: Path) -> Scenario:
    """Parse a scenario file for the given system, whichever system the file itself names.

    Raises:
        ScenarioError: The file is unreadable or invalid.
    """
    return parse_scenario(read_toml(path), path, system.read_scenario, system.own_faults())


def default_scenario(
    system: System,
    faults: Sequence[str] | None = None,
    duration_s: float = Scenario.duration_s,
    fault_s: float = Rotation.for_s,
    files: str = "",
    overlap: int = Rotation.overlap,
    when: Sequence[str] = (),
    **clients: Any,
) -> Scenario:
    """Return a scenario for any plug-in, in which generic clients run while faults are injected in rotation.

    Args:
        system: The plug-in.
        faults: The kinds of fault, or None for those that the plug-in declares. If the harness does not start the
            system, None selects only the plug-in's custom faults.
        duration_s: The planned duration of the load.
        fault_s: The duration of each fault.
        files: A glob pattern of the files that bit_flip, truncate and rollback may damage, or "" for `data_files`.
        overlap: The maximum number of faults that are active at once.
        when: The kinds of trace events at which follow-up faults begin, or ["any_event"] for all kinds.
        **clients: Fields of `ClientLoad`.

    Raises:
        HarnessError: `files` is invalid, none of the faults damages files, or none that the plug-in declares can be
            injected.
    """
    if files and not is_data_glob(files):
        raise HarnessError(f"--files is {files!r}; {GLOB_REMEDY}")
    if faults is None:
        faults = [kind for kind in system.faults if kind in system.own_faults() or not system.running_at]
        if system.faults and not faults and system.faults is not System.faults:
            raise HarnessError(
                f"{system.name} is already running, so none of its faults ({', '.join(system.faults)}) can be "
                "injected; give it a fault of its own, or run it with --faults none"
            )
    if files and not any(declaration(kind).needs is Capability.FILES for kind in faults if kind in PRESETS):
        raise HarnessError("--files is for bit_flip, truncate and rollback; add one of them to --faults")
    rotation = Rotation(tuple(dict.fromkeys(faults)), fault_s, files, overlap, tuple(dict.fromkeys(when)))
    order = "In turn" if overlap == 1 else f"Up to {overlap} at once"
    description = f"{order}: {', '.join(rotation.faults)}." if faults else "No faults."
    description += f" Follow-ups at {', '.join(rotation.when)}." if when else ""
    scenario = Scenario(
        system.name, description, duration_s=duration_s, rotation=rotation, clients=ClientLoad(**clients)
    )
    return system.bound(scenario)


def shipped() -> dict[str, Path]:
    """Return the file of each plug-in that comes with the harness or its examples, by the plug-in's name."""
    return {folder.name: file for root in SHIPPED_IN for folder in sorted(root.glob("*/")) if (file := _file(folder))}


def _find(system: str) -> tuple[str, Path | type[System]]:
    nearby = None if system == DEFAULT else _file(Path(system).resolve())  # no folder takes the default's place
    if file := nearby or shipped().get(system):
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
    settings = [name for name, value in vars(type(system)).items() if isinstance(value, str | list | tuple | Path)]
    for name in (name for name in settings if not hasattr(System, name) and name.islower() and name[0] != "_"):
        for meant in difflib.get_close_matches(name, _WHAT_IS_TESTED, cutoff=0.8):
            if name[0] == meant[0] and getattr(system, meant) is getattr(System, meant):
                raise HarnessError(f"{system.name} sets `{name}` but not `{meant}`; correct the name, or set both")
    for attribute in ("nodes", "helpers", "spare_nodes", "ports", "workloads", "faults", "data_files"):
        value = getattr(system, attribute)
        if isinstance(value, str) or (not value and attribute in ("nodes", "ports", "data_files")):
            raise HarnessError(f"{system.name}: {attribute} is {value!r}; use a list of names")
    for option, values in system.variable_options.items():
        if option not in system.options:
            raise HarnessError(f"{system.name}: variable_options has {option!r}; give it a default in `options`, too")
        if not isinstance(values, list | tuple) or not values or not all(isinstance(each, str) for each in values):
            raise HarnessError(f"{system.name}: variable_options has {values!r} for {option}; use a list of strings")
    for pattern in system.data_files:
        if not is_data_glob(pattern):
            raise HarnessError(f"{system.name}: data_files has {pattern!r}; {GLOB_REMEDY}")
    names = [*system.node_names, *system.helpers, *system.spare_nodes]
    for name in names:
        if not NAME.fullmatch(name) or names.count(name) > 1:
            raise HarnessError(f"{system.name}: a node is called {name!r}; use distinct names of letters and digits")
    if system.manifest is not None and not (system.folder / system.manifest).is_file():
        raise HarnessError(f"{system.name}: its manifest {system.folder / system.manifest} does not exist")
    if system.same_ports and (system.image or system.running_at):
        raise HarnessError(f"{system.name}: same_ports is only for processes; remove it, or `image` and `running_at`")
    system.own_faults()
