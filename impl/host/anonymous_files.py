"""Files without a name, for what must have a descriptor but should not be on a disk."""

import os
import tempfile
from typing import BinaryIO


def anonymous_file(content: bytes) -> BinaryIO:
    """An open file with this content: in memory on Linux, elsewhere a temporary file that is deleted already."""
    is_linux = hasattr(os, "memfd_create")
    file = os.fdopen(os.memfd_create("amberio"), "w+b") if is_linux else tempfile.TemporaryFile()  # noqa: SIM115
    file.write(content)
    file.seek(0)
    return file
