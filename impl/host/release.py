"""The release of Amberio that this process runs."""

from functools import cache


@cache  # an upgrade replaces the installed package while the process still runs
def release() -> str:
    """The version of the installed package."""
    from importlib import metadata  # lazy import: slow to import

    try:
        return metadata.version("amberio")
    except metadata.PackageNotFoundError:
        return "not installed as a package"
