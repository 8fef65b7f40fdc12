"""The archive of TLC's classes is used, and TLC does not depend on it."""

import subprocess
from pathlib import Path

from checker.tla import class_archive, tlc
from checker.tla.defects import probe
from checker.tla.java_isolation import java_environment


def test_java_takes_tlc_from_the_archive() -> None:
    tool = tlc.locate()
    command = [
        str(tool.java),
        *tool.java_options,
        "-Xlog:class+load",
        "-cp",
        ":".join(map(str, tool.jars)),
        "--dry-run",
        "tlc2.TLC",
    ]
    ended = subprocess.run(command, env=java_environment(), capture_output=True, text=True)
    assert "tlc2.TLC source: shared objects file" in ended.stdout


def test_a_patch_that_is_made_again_does_not_invalidate_the_archive(tmp_path: Path) -> None:
    """Two first runs may both make the patch, and Java ignores an archive if the time or size of a jar has changed."""
    jar, versions = tlc.locate().jar, set()
    for folder in (tmp_path / "first", tmp_path / "second"):
        probe.examine(jar, "digest", folder, lambda module, patch: "TLC2 Version 2.15")
        (patch,) = folder.rglob("*.jar")
        versions.add((patch.stat().st_size, patch.stat().st_mtime_ns))
    assert len(versions) == 1


def test_an_archive_that_cannot_be_made_is_not_used_and_leaves_nothing_behind(tmp_path: Path) -> None:
    jar = tmp_path / "empty.jar"
    jar.touch()
    assert class_archive.java_options(tlc.locate().java, (jar,), tmp_path / "__pycache__") == ()
    assert list((tmp_path / "__pycache__").iterdir()) == []
