"""The locale in which Java runs."""

import os
import sys


def java_environment() -> dict[str, str]:
    """Return this process's environment, with a locale in which Java decodes file names as Python does.

    If the locale is `C` or is not installed, Python uses UTF-8 but Java on Linux uses ASCII. Java could then open no
    file below a directory such as `/srv/müller`, not even its own libraries.
    """
    is_utf_8 = sys.platform == "linux" and sys.getfilesystemencoding() == "utf-8"
    return {**os.environ, "LC_ALL": "C.UTF-8"} if is_utf_8 else dict(os.environ)
