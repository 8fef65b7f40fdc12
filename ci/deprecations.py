"""The pytest plug-in that makes a test fail if our own code uses something that is deprecated."""

import os
from typing import Final, NoReturn

import pytest

OUR_MODULES: Final = r"(impl|checker|tracegen|spec|integration|ci|examples|amberio_\w+)(\.|$)"


def pytest_configure(config: pytest.Config) -> None:
    for category in ("DeprecationWarning", "PendingDeprecationWarning", "FutureWarning"):
        config.addinivalue_line("filterwarnings", f"error::{category}:{OUR_MODULES}")
    patch = pytest.MonkeyPatch()
    config.add_cleanup(patch.undo)
    # Python discards its warning about forking with threads if a filter makes it an error.
    patch.setattr(os, "fork", _refuse_fork)
    if config.option.suite == "test":
        # This reaches nodes and commands. It cannot select modules by a pattern, so it is not for the other suites,
        # which also start third-party programs.
        patch.setenv("PYTHONWARNINGS", "error::DeprecationWarning")


def _refuse_fork() -> NoReturn:
    pytest.fail("A process that runs tests has threads, so its fork could deadlock. Start a new interpreter instead.")
