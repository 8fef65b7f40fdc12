"""`python -P record_interfaces.py FOLDER LISTING...` saves the interfaces of the commit in the working directory.

`record.py` runs this file with that commit's packages, so it may import only names that every such commit has.
"""

import shutil
import sys
from pathlib import Path

from checker.tests.conftest import LockRun
from integration.stability import names
from tracegen.systems.loading import TOY


def record_interfaces(folder: Path, listings: list[str]) -> None:
    """Write the listings of `names.py`, and a sample configuration, plug-in and manifest, into a new folder."""
    assert Path(names.__file__).is_relative_to(Path.cwd()) and TOY.is_relative_to(Path.cwd()), (names, TOY)
    (folder / "plugin").mkdir(parents=True)
    for name in listings:
        (folder / f"{name}.txt").write_text(names.text_of(names.LISTS[name]()))
    shutil.copy("examples/deploy/compose/cluster.yaml", folder / "config.yaml")
    for name in ("system.py", "system.toml", "server.py"):
        shutil.copy(TOY / name, folder / "plugin" / f"{name}.txt")  # so that no formatter changes it
    lock = LockRun(folder / "lock")
    lock.turns(2)
    lock.write()


if __name__ == "__main__":
    record_interfaces(Path(sys.argv[1]), sys.argv[2:])
