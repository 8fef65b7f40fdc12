"""The release of Amberio that this process runs."""

from functools import cache


@cache  # an upgrade replaces the installed package while the process still runs
def release() -> str:
    """Return the version of the installed `amberio` package, or a phrase that says that it is not installed."""
    from importlib import metadata  # lazy import: slow to import

    try:
        return metadata.version("amberio")
    except metadata.PackageNotFoundError:
        return "not installed as a package"
