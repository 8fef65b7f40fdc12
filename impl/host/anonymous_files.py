"""Files without a name, for data that needs a file descriptor but should not be stored on a disk."""

import os
import tempfile
from typing import BinaryIO


def anonymous_file(content: bytes) -> BinaryIO:
    """Return an open, nameless file with the given content, positioned at its start.

    On Linux the file is in memory. Elsewhere it is a temporary file that has already been unlinked.
    """
    is_linux = hasattr(os, "memfd_create")
    file = os.fdopen(os.memfd_create("amberio"), "w+b") if is_linux else tempfile.TemporaryFile()  # noqa: SIM115
    file.write(content)
    file.seek(0)
    return file
