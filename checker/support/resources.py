"""Finds the files that are installed with Amberio, from a wheel or as an editable checkout."""

from functools import cache
from importlib import metadata, resources
from pathlib import Path


def package_directory(package: str) -> Path:
    """Return the directory of an installed Python package.

    Zipped packages are not supported, because TLC and Docker need real files.
    """
    return Path(str(resources.files(package))).resolve()


@cache
def release() -> str:
    """Return the version of the installed Amberio, or "unknown" if it runs from sources that were not installed."""
    try:
        return metadata.version("amberio")
    except metadata.PackageNotFoundError:
        return "unknown"


def specs() -> Path:
    """Return the directory in which Amberio's own TLA+ specs are installed. In the repository, it is `spec/`."""
    return package_directory("amberio_spec")


def spec_file(name: str | Path) -> Path:
    """Return the installed location of a spec's file, given its path in the repository. The file need not exist.

    Raises ValueError unless `name` begins with `spec/`.
    """
    return specs() / Path(name).relative_to("spec")
