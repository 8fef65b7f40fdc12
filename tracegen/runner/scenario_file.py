"""Reads and writes scenarios as TOML. A file is fully validated before anything starts, and all errors are listed.

The writer is our own, because a shrunk scenario is easiest to read with one operation on each line. As soon as one
operation is long, tomli-w writes each as a table of several lines.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import asdict, is_dataclass, replace
from os.path import relpath
from pathlib import Path
from typing import Final, TypeVar

from checker.errors import CannotCheck
from checker.support import text
from tracegen.core.errors import ScenarioError
from tracegen.core.nemesis import ANY_EVENT
from tracegen.core.reading import TableReader
from tracegen.core.redaction import redacted
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import DURATION_S_MAX, OVERLAP_MAX, Rotation, Scenario
from tracegen.faults.registry import PRESETS, fault_table, read_fault, read_glob

ROTATION_MAX: Final = 100
SEED_MAX: Final = 2**63 - 1
"""The largest integer of TOML. A search derives seeds of more than 32 bits from its own."""
S = TypeVar("S", bound=Scenario)


def scenario_path(name_or_path: str, folder: Path) -> Path:
    """Return the file of a scenario, given either a path that ends in ".toml" or the name of one below `folder`.

    Raises:
        ScenarioError: There is no such file or scenario.
    """
    path = Path(name_or_path)
    if path.suffix == ".toml":
        if not path.is_file():
            raise ScenarioError(f"{path}: no such file")
        return path
    files = {file.stem: file for file in folder.rglob("*.toml")}
    if name_or_path not in files:
        known = ", ".join(sorted(files)) or f"none in {folder}"
        raise ScenarioError(f"no scenario is called {name_or_path!r}; there are: {known}")
    return files[name_or_path]


def read_toml(path: Path) -> dict[str, object]:
    """Parse a user's TOML file without validating it. Raise `ScenarioError` if it is unreadable or is not TOML."""
    try:
        return text.read_toml(path)
    except CannotCheck as error:
        raise ScenarioError(str(error)) from error


def parse_scenario(
    table: Mapping[str, object],
    path: Path,
    read_tables: Callable[[TableReader, Scenario], S],
    own_faults: Collection[str] = (),
) -> S:
    """Validate the parsed TOML of a scenario file, and return the scenario.

    Args:
        path: The file that `table` was read from.
        read_tables: The function that reads the tables about cluster and load, normally `System.read_scenario`.
        own_faults: The names of the plug-in's own faults.

    Raises:
        ScenarioError: The scenario is invalid. The message has one line for each error.
    """
    errors: list[str] = []
    reader = TableReader(table, "", errors)
    common = Scenario(
        name=reader.text("name"),
        description=reader.text("description"),
        group=reader.text("group", "more"),
        duration_s=reader.number("duration_s", 10.0, 0.0 if reader.has("rotation") else 1.0, DURATION_S_MAX),
        seed=reader.integer("seed", 1, 0, SEED_MAX),
        path=path,
    )
    scenario = read_tables(reader, common)
    faults = tuple(read_fault(entry, scenario, own_faults) for entry in reader.tables("faults"))
    rotation = _read_rotation(reader.table("rotation"), scenario, own_faults) if reader.has("rotation") else None
    if faults and rotation:
        reader.error("rotation", "would heal the [[faults]]", "use only one of them")
    reader.finish(also_known=("system", "options"))  # they have selected `read_tables`
    if errors:
        raise ScenarioError("\n".join(f"{path}: {error}" for error in errors))
    return replace(scenario, faults=faults, rotation=rotation)


def _read_rotation(reader: TableReader, scenario: Scenario, own_faults: Collection[str]) -> Rotation:
    # Runs of earlier releases left an empty list out.
    if not reader.has("faults") and not RunPaths(scenario.path.parent).run.exists():
        reader.error("faults", "is missing", "list the faults, or write faults = [] for a run without any")
    faults = reader.choices("faults", (*PRESETS, *own_faults), ROTATION_MAX)
    for_s = reader.number("for_s", Rotation.for_s, 0.1, DURATION_S_MAX)
    overlap = reader.integer("overlap", Rotation.overlap, 1, OVERLAP_MAX)
    kinds = (ANY_EVENT, *scenario.event_kinds()) if reader.has("when") else ()
    when = [reader.choice("when", None, kinds)] if reader.is_text("when") else reader.choices("when", kinds, len(kinds))
    rotation = Rotation(tuple(faults), for_s, read_glob(reader, "files"), overlap, tuple(when))
    reader.finish()
    return rotation


def relative_to(scenario: Scenario, directory: Path) -> Scenario:
    """Return a scenario for a file in `directory`, without an absolute path to its plug-in, for committing."""
    is_path = Path(scenario.system).is_absolute()
    return replace(scenario, system=relpath(scenario.system, directory.resolve())) if is_path else scenario


def to_toml(scenario: Scenario, preface: Sequence[str] = ()) -> str:
    """Return a scenario as TOML, with secret options masked. The lines of `preface` become a comment at the top."""
    rotation = asdict(scenario.rotation) if scenario.rotation else {}
    content = {
        "name": scenario.name,
        "group": scenario.group or "more",
        "description": scenario.description or scenario.name,
        "duration_s": scenario.duration_s,
        "seed": scenario.seed,
        "system": scenario.system,
        "options": {name: redacted(value, scenario.options) for name, value in scenario.options.items()},
        **scenario.tables(),
        "rotation": {key: value for key, value in rotation.items() if key == "faults" or value not in ("", ())},
    }
    lines = [f"# {line}".rstrip() for line in preface]
    tables = []
    for name, value in content.items():
        if value in ("", {}, []):
            continue
        if isinstance(value, dict):
            tables += ["", f"[{name}]", *_pairs(value)]
        elif isinstance(value, list):
            lines += ["", f"{name} = [", *(f"  {_value(each)}," for each in value), "]"]
        else:
            lines += _pairs({name: value})
    for fault in scenario.faults:
        tables += ["", "[[faults]]", *_pairs(fault_table(fault))]
    return "\n".join(lines + tables) + "\n"


def _pairs(values: Mapping[str, object]) -> list[str]:
    return [f"{name if name.isidentifier() else _value(name)} = {_value(value)}" for name, value in values.items()]


def _value(value: object) -> str:
    match value:
        case bool():
            return str(value).lower()
        case int() | float():
            return repr(value)
        case str():
            return '"' + "".join(_escaped(character) for character in value) + '"'
        case Mapping():
            return "{ " + ", ".join(_pairs(value)) + " }"
        case tuple() | list():
            return "[" + ", ".join(_value(inner) for inner in value) + "]"
    assert is_dataclass(value), f"{value!r} cannot be part of a scenario"
    return _value(vars(value))


def _escaped(character: str) -> str:
    if character in '"\\':
        return "\\" + character
    return character if character.isprintable() else f"\\U{ord(character):08x}"
