"""The surroundings in which Java runs: its locale, its scratch files, and no network."""

import os
import sys
from pathlib import Path


def java_environment() -> dict[str, str]:
    """Return this process's environment, with a locale in which Java decodes file names as Python does.

    If the locale is `C` or is not installed, Python uses UTF-8 but Java on Linux uses ASCII. Java could then open no
    file below a directory such as `/srv/müller`, not even its own libraries.
    """
    is_utf_8 = sys.platform == "linux" and sys.getfilesystemencoding() == "utf-8"
    return {**os.environ, "LC_ALL": "C.UTF-8"} if is_utf_8 else dict(os.environ)


def isolation_options(scratch: Path) -> tuple[str, ...]:
    """Prepare a scratch directory, and return the options that confine a JVM with TLC to it.

    TLC unpacks the standard modules into Java's temporary directory under fixed names, so two TLCs must not share it.
    TLC also looks up a host, and sends statistics to it, unless the user's home directory has a file that forbids that.
    The empty file of hosts keeps Java from resolving any other name.
    """
    (scratch / ".tlaplus").mkdir(exist_ok=True)
    (scratch / ".tlaplus/esc.txt").write_text("NO_STATISTICS\n", encoding="utf-8")
    (scratch / "hosts").touch()
    return f"-Djava.io.tmpdir={scratch}", f"-Duser.home={scratch}", f"-Djdk.net.hosts.file={scratch / 'hosts'}"
