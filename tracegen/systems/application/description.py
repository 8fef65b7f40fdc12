"""The description of an application that keeps its state in S3: its keys, and their validation.

A description is a Python module of functions or a TOML file of commands. Both have the keys of `Declaration`. The
harness never imports a Python description: a client process reports its keys (fork_server.py).
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec

from tracegen.core.errors import HarnessError
from tracegen.systems.application.models import MODELS, ApplicationModel

FILES: Final = ("app.py", "app.toml")
"""The file names that make a folder a description, in order of preference."""
OPTIONAL_FUNCTIONS: Final = ("set_up", "remove", "recover")
FUNCTIONS: Final = frozenset(OPTIONAL_FUNCTIONS).union(*(model.functions for model in MODELS.values()))

Command = Annotated[str, msgspec.Meta(min_length=1)] | Annotated[list[str], msgspec.Meta(min_length=1)]
"""A Bash script, or a program with its arguments, as Jinja templates. In a Python description, a function's name."""


class Declaration(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The keys of a description, besides those in `FUNCTIONS`.

    Attributes:
        model: The name of the consistency model, a key of `MODELS`.
        definite_errors: The errors that promise that a call had no effect. A string is a regular expression that is
            searched in the error or in the command's output, and a number is an exit code. Python also allows classes.
        maintenance: Tasks that must not change the state, by name. In Python, a list of functions.
        views: Other ways to read the state, by name. In Python, a list of functions.
        manifest: The manifest of the application's own specification, relative to the description.
        environment: More environment variables for the clients, as Jinja templates.
        options: The settings that `--set` may change, with their defaults.
        version_command: A command whose first line of output names the application's version.
        timeout_s: The longest time that a call needs once the faults have ended.
        lease_s: The time after which a lock of the application expires by itself, or 0 if none does.
        single_writer: Whether the application allows only one client at a time to write or to run the maintenance.
        concurrent_set_up: Whether several clients may run `set_up` at once.
        fault_attempts: The number of attempts after which a lasting fault ends.
        survey_writes: The number of writes in the run that looks for calls with new kinds of request.
        https: Whether the bucket is served over HTTPS, with a certificate from a throwaway authority.
        versioning: Whether the bucket keeps the versions of its objects.
        fork: Whether a Python description's imports are done once for all clients. Set this to false if a library
            starts threads, draws an id or reads the AWS variables while it is imported.
    """

    model: str = "set"
    definite_errors: tuple[str | int, ...] = ()
    maintenance: dict[str, Command] = {}
    views: dict[str, Command] = {}
    manifest: str = ""
    environment: dict[str, str] = {}
    options: dict[str, str] = {}
    version_command: Command | None = None
    timeout_s: Annotated[float, msgspec.Meta(gt=0)] = 60.0
    lease_s: Annotated[float, msgspec.Meta(ge=0)] = 0.0
    single_writer: bool = False
    concurrent_set_up: bool = False
    fault_attempts: Annotated[int, msgspec.Meta(ge=1, le=1000)] = 30
    survey_writes: Annotated[int, msgspec.Meta(ge=3, le=1000)] = 12
    https: bool = False
    versioning: bool = False
    fork: bool = True


@dataclass(frozen=True)
class Description:
    """A valid description of an application.

    Attributes:
        file: The description's absolute path.
        declared: The keys, with the values of `--set` among the options.
        functions: Everything that a client can call, by name, including maintenance tasks and views.
        version: The application's version for reports, such as "deltalake 1.7.0", or "" if it is not known.
    """

    file: Path
    declared: Declaration
    functions: Mapping[str, Command]
    version: str = ""

    @property
    def settings(self) -> dict[str, str]:
        """The options and the clients' environment variables, either of which may have secrets."""
        return self.declared.environment | self.declared.options

    @property
    def name(self) -> str:
        return name_of(self.file)

    @property
    def model(self) -> ApplicationModel:
        return MODELS[self.declared.model]

    @property
    def maintenance(self) -> tuple[str, ...]:
        return tuple(self.declared.maintenance)

    @property
    def views(self) -> tuple[str, ...]:
        return tuple(self.declared.views)

    @property
    def has_set_up(self) -> bool:
        return "set_up" in self.functions

    @property
    def has_remove(self) -> bool:
        return "remove" in self.functions and self.declared.model == "set"

    @property
    def has_recover(self) -> bool:
        return "recover" in self.functions

    @property
    def manifest(self) -> Path | None:
        return self.file.parent / self.declared.manifest if self.declared.manifest else None

    @property
    def shares_imports(self) -> bool:
        """Whether the clients are forked from one process that has imported the description's libraries."""
        return self.file.suffix == ".py" and self.declared.fork

    @property
    def timeout_s(self) -> float:
        return self.declared.timeout_s


def find_description(path: Path) -> Path:
    """Return the absolute path of the description that is at `path`, or in that folder. Raise HarnessError if none."""
    for file in (path, *(path / name for name in FILES)):
        if file.suffix in (".py", ".toml") and file.is_file():
            return file.resolve()
    raise HarnessError(
        f"there is no description at {path}; give a .py or .toml file, or a folder with {' or '.join(FILES)}. "
        "`tracegen new-system --app NAME` writes one"
    )


def name_of(file: Path) -> str:
    """Return an application's name: that of its description's folder for app.py and app.toml, else that of the file."""
    return file.parent.name if file.name in FILES else file.stem


def parse_description(file: Path, table: Mapping[str, Any], options: Mapping[str, str]) -> Description:
    """Validate the keys in `table`, apply the `options` of `--set`, and return the description.

    Raises:
        HarnessError: A key or an option is unknown, a value has the wrong shape, or the model lacks a function.
    """
    try:
        declared = msgspec.convert({key: table[key] for key in table if key not in FUNCTIONS}, Declaration)
        functions = {key: _command(key, table[key]) for key in table if key in FUNCTIONS}
        _check_functions(declared, set(functions), is_python=file.suffix == ".py")
        for pattern in declared.definite_errors:
            re.compile(str(pattern))
    except msgspec.ValidationError as error:
        keys = ", ".join(sorted({*FUNCTIONS, *Declaration.__struct_fields__}))
        raise HarnessError(f"{file}: {error}; the keys are {keys}") from None
    except ValueError as error:
        raise HarnessError(f"{file}: {error}") from None
    except re.error as error:
        raise HarnessError(f"{file}: the definite error {error.pattern!r} is no regular expression: {error}") from None
    if unknown := options.keys() - declared.options.keys():
        raise HarnessError(f"{file} has no option {min(unknown)!r}; it has {', '.join(declared.options) or 'none'}")
    declared = msgspec.structs.replace(declared, options={**declared.options, **options})
    description = Description(file, declared, functions | declared.maintenance | declared.views)
    if description.manifest and not description.manifest.is_file():
        raise HarnessError(f"{file}: its manifest {description.manifest} does not exist")
    return description


def _command(key: str, value: object) -> Command:
    try:
        command: Command = msgspec.convert(value, Command)
    except msgspec.ValidationError:
        raise ValueError(f"`{key}` is {value!r}; use a script, or a list of a program and its arguments") from None
    return command


def _check_functions(declared: Declaration, functions: set[str], *, is_python: bool) -> None:
    if declared.model not in MODELS:
        raise ValueError(f"the model is {declared.model!r}; use one of {', '.join(MODELS)}")
    model = MODELS[declared.model]
    needs = f"the model {declared.model} calls {' and '.join(model.functions)}"
    if missing := set(model.functions) - functions:
        raise ValueError(f"`{min(missing)}` is missing; {needs}")
    unused = functions - {*model.functions, *OPTIONAL_FUNCTIONS}
    if "remove" in functions and declared.model != "set" and not is_python:
        raise ValueError(f"`remove` would never run, because only the model set has removals; {needs}")
    if unused and not is_python:  # a module may call such a function itself
        raise ValueError(f"`{min(unused)}` would never run; {needs}")
    if declared.views and not model.has_read:
        raise ValueError(f"the model {declared.model} has no `read` to compare views with; remove `views`")
    if declared.lease_s and declared.model == "mutex":
        raise ValueError("a lock that expires is no mutex; test the state that it protects, with another model")
    if declared.single_writer and (declared.model == "mutex" or declared.concurrent_set_up):
        raise ValueError("`single_writer` excludes the rival that a mutex or `concurrent_set_up` needs; remove it")
    if declared.concurrent_set_up and "set_up" not in functions:
        raise ValueError("`concurrent_set_up` is set, but there is no `set_up`; without one, first writes always race")
    names = [*declared.maintenance, *declared.views]
    for name in names:
        if name in FUNCTIONS or names.count(name) > 1 or not name.isidentifier():
            raise ValueError(f"a task or a view is called {name!r}; use a name of its own, of letters, digits and _")
