"""Loads the configuration file, and validates it as a whole before anything starts.

`load` reports all errors at once, each with its key, what is wrong and a remedy. `${NAME}` in a text is taken from the
environment, and no error shows its value.
"""

import re
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

from impl.base.errors import ConfigError
from impl.base.text import read_text
from impl.config.schema import read
from impl.config.secret_values import VARIABLE, written_secrets
from impl.config.settings import Settings
from impl.config.source import HIDDEN, Errors, Source
from impl.config.yaml_reader import BadYaml, read_yaml
from impl.host.private_files import exposed_mode
from impl.server.components import ServerSettings, refuse_missing_components
from impl.server.local_secret import with_secret

Tree = Mapping[str, object]
"""A parsed configuration file, before validation and before environment variables are substituted."""


def load(file: Path, environment: Mapping[str, str]) -> Settings:
    """Read and check a configuration file. Raises ConfigError with one line for each error."""
    return settings_of(read_tree(file), environment, file.name, file)


def read_tree(file: Path) -> Tree:
    """Parse a YAML configuration file without validating its settings.

    Raises:
        ConfigError: The file cannot be read, or is not a YAML mapping.
    """
    try:
        tree = read_yaml(read_text(file))
    except FileNotFoundError:
        raise ConfigError(f"{file}: no such file; give the path of a configuration with --config") from None
    except OSError as error:
        raise ConfigError(f"{file}: cannot be read: {error}") from None
    except BadYaml as error:
        raise ConfigError(f"{file}: {error}") from None
    if not isinstance(tree, dict):
        raise ConfigError(f"{file}: must be a mapping of sections, such as initial_cluster: ...")
    return tree


def settings_of(tree: Tree, environment: Mapping[str, str], name: str, file: Path | None = None) -> Settings:
    """Validate a parsed configuration, and return its settings.

    Args:
        environment: The values to substitute for `${NAME}`.
        name: The name of the configuration in error messages.
        file: The file from which the tree was read, if any. Relative paths start at its directory, and it must be
            private if it contains a secret. `cluster.secret` beside it stands in for a missing section `auth`.

    Raises:
        ConfigError: The configuration is invalid. The message has one line for each error.
    """
    settings, errors = examine(tree, environment, name, file)
    errors.raise_any()
    return settings


def examine(tree: Tree, environment: Mapping[str, str], name: str, file: Path | None = None) -> tuple[Settings, Errors]:
    """Validate a parsed configuration like `settings_of`, but return the errors instead of raising them.

    The caller can add more errors, and then raise all at once. In the returned settings, each invalid value is replaced
    by a default or a placeholder.
    """
    errors = Errors(name)
    unset: list[tuple[str, str]] = []
    whole = tree if file is None else with_secret(tree, file)
    directory = Path() if file is None else file.absolute().parent

    def value_of(key: str, reference: re.Match[str]) -> str:
        if (value := environment.get(reference[1])) is None:
            unset.append((key, reference[0]))
            return reference[0]
        errors.conceal(value, reference[1])
        return value

    source = Source(_substituted(whole, value_of), errors, directory)
    refuse_missing_components(source)
    settings = read(ServerSettings, source)
    for key, reference in unset:
        remedy = "this environment variable is not set; export it, or write the value"
        errors.add(source.declared_part(key), reference, remedy)
    if file is not None and (mode := exposed_mode(file)):
        for key, _ in written_secrets(tree):
            remedy = f"others can read this file (mode {mode}); chmod 600 it, or take the secret from ${{NAME}}"
            errors.add(source.declared_part(key), HIDDEN, remedy)
    return settings, errors


def _substituted(value: object, value_of: Callable[[str, re.Match[str]], str], key: str = "") -> object:
    """Return a configuration value in which each `${NAME}` is replaced by `value_of` its dotted key and its match."""
    if isinstance(value, dict):
        return {name: _substituted(part, value_of, f"{key}.{name}".lstrip(".")) for name, part in value.items()}
    if isinstance(value, list):
        return [_substituted(part, value_of, f"{key}[{at}]") for at, part in enumerate(value)]
    return VARIABLE.sub(partial(value_of, key), value) if isinstance(value, str) else value
