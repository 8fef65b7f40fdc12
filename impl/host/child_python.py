"""How to start a Python module as a child process, so that it imports the same code as this process.

A plain `python -m` searches the working directory first. Anyone who can put a file there could then run code with the
node's secrets.
"""

import os
import sys


def module_command(module: str, *arguments: str) -> list[str]:
    """Return the command line that runs a module. The child's environment must include `module_path()`."""
    return [sys.executable, "-P", "-m", module, *arguments]


def module_path() -> dict[str, str]:
    """Return a PYTHONPATH variable with which a child finds this process's modules, even if they are not installed."""
    return {"PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path))}
