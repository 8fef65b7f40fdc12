"""Child processes import the modules of their parent, and none from the working directory."""

import subprocess
from pathlib import Path

import impl
from impl.host.child_python import module_command, module_path


def test_a_child_imports_nothing_from_the_working_directory(tmp_path: Path) -> None:
    (tmp_path / "msgspec.py").write_text("raise SystemExit(3)")
    assert subprocess.run(module_command("impl.base.model"), env=module_path(), cwd=tmp_path).returncode == 0


def test_no_other_module_starts_python() -> None:
    """The only exception is a restart, which repeats the operator's own command line in the same process."""
    root = Path(impl.__file__).parent
    sources = (file.relative_to(root) for file in root.rglob("*.py") if b"sys.executable" in file.read_bytes())
    assert {str(file) for file in sources if "tests" not in file.parts} == {"host/child_python.py", "server/main.py"}
