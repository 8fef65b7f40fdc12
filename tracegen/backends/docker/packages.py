"""The dependencies and versions of installed Python packages, from which images get the same versions."""

from collections.abc import Iterable
from importlib import metadata

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name


def installed_versions(roots: Iterable[Requirement]) -> dict[str, str]:
    """Return the installed versions of these packages and all their dependencies, by canonical package name.

    Packages that are not installed are omitted.
    """
    versions: dict[str, str] = {}
    seen: set[Requirement] = set()
    pending = list(roots)
    while pending:
        requirement = pending.pop()
        if requirement not in seen and (version := version_of(requirement.name)):
            seen.add(requirement)
            versions[canonicalize_name(requirement.name)] = version
            pending += dependencies_of(requirement.name, requirement.extras)
    return dict(sorted(versions.items()))


def dependencies_of(package: str, extras: Iterable[str]) -> list[Requirement]:
    """Return the direct dependencies of a package with these extras on this machine, without their markers."""
    environments = [{"extra": extra} for extra in ("", *extras)]
    found = []
    for requirement in map(Requirement, metadata.requires(package) or ()):
        if requirement.marker is None or any(map(requirement.marker.evaluate, environments)):
            requirement.marker = None
            found.append(requirement)
    return found


def version_of(package: str) -> str | None:
    """Return the installed version of a package, or None if it is not installed."""
    try:
        return metadata.version(package)
    except metadata.PackageNotFoundError:
        return None
