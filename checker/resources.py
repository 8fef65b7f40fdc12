"""Finds the files that are installed with Amberio, from a wheel or as an editable checkout."""

from importlib import resources
from pathlib import Path


def package_directory(package: str) -> Path:
    """The directory of an installed package. TLC and Docker need real files, so zipped packages are not supported."""
    return Path(str(resources.files(package))).resolve()


def specs() -> Path:
    """The directory of Amberio's own specs, which is `spec/` in the repository."""
    return package_directory("amberio_spec")


def spec_file(name: str | Path) -> Path:
    """The installed file that has this path in the repository. Raises ValueError unless it begins with `spec/`."""
    return specs() / Path(name).relative_to("spec")
