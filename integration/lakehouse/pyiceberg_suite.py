"""The script behind `make pyiceberg-suite`, which runs pyiceberg's own catalog tests against a node.

The tests come from pyiceberg's source distribution.
"""

import os
import subprocess
import sys
import tarfile
import tempfile
from importlib.metadata import version
from pathlib import Path

from integration.support import presets
from integration.support.cluster import Nodes, running
from integration.support.packages import ROOT
from integration.support.presets import token

HOME = ROOT / ".venv-clients"
NEEDED = ("pytest-lazy-fixtures", "sqlalchemy", "thrift")
"""The packages that pyiceberg's tests import and that our own environment lacks."""


def fetched() -> Path:
    """Download pyiceberg's sources and test dependencies if they are missing, and return the source directory.

    The version is the one that the server uses.
    """
    source, pip = HOME / f"pyiceberg-{version('pyiceberg')}", (sys.executable, "-m", "pip", "--quiet")
    if not source.is_dir():
        wanted = ("--no-binary=pyiceberg", f"pyiceberg=={version('pyiceberg')}")
        subprocess.run([*pip, "download", "--no-deps", f"--dest={HOME}", *wanted], check=True)
        with tarfile.open(f"{source}.tar.gz") as archive:
            archive.extractall(HOME, filter="data")
    if not (source / "needed").is_dir():
        subprocess.run([*pip, "install", "--no-deps", "--no-compile", f"--target={source}/needed", *NEEDED], check=True)
    return source


def main() -> int:
    """Start a node, run pyiceberg's REST catalog tests against it, and return pytest's exit code."""
    source = fetched()
    with tempfile.TemporaryDirectory() as directory, running(nodes := Nodes(Path(directory), 1, preset=presets.CLOSED)):
        nodes.ask_as("alice", "PUT", "/warehouse")
        environment = os.environ | {
            "PYTHONPATH": str(source / "needed"),
            "PYICEBERG_TEST_CATALOG": "amberio",
            "PYICEBERG_CATALOG__AMBERIO__URI": f"http://127.0.0.1:{nodes.ports['n1']}/iceberg",
            "PYICEBERG_CATALOG__AMBERIO__TOKEN": token("AKIAALICE"),
        }
        tests = ("tests/integration/test_catalog.py", "-k", "rest_test_catalog", "-q", "--tb=short", "-Wignore")
        return subprocess.run([sys.executable, "-m", "pytest", *tests], cwd=source, env=environment).returncode


if __name__ == "__main__":
    sys.exit(main())
