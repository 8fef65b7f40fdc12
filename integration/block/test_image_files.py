"""The import of disk images reads no file except the one that is named."""

import subprocess
from pathlib import Path

import pytest

from impl.cli.http import CommandError
from impl.components.volumes.transfer import Format, read_image
from integration.support.packages import need


@pytest.mark.gate
@pytest.mark.parametrize("options", ["backing_file=other,backing_fmt=raw", "data_file=other"])
def test_a_qcow2_image_that_refers_to_another_file_is_refused(options: str, tmp_path: Path) -> None:
    need("qemu-img=qemu-utils")
    (tmp_path / "other").write_bytes(bytes(65536))
    for name, more in (("plain", ()), ("referring", ("-o", options))):
        subprocess.run(("qemu-img", "create", "-q", "-f", "qcow2", *more, name, "64k"), cwd=tmp_path, check=True)
    with read_image(tmp_path / "plain", Format.QCOW2) as image:
        assert image.read() == bytes(65536)
    with pytest.raises(CommandError, match="refers to another file"), read_image(tmp_path / "referring", Format.QCOW2):
        pass
