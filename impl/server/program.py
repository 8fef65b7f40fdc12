"""The program's name, and how it reports errors to its user."""

import sys
from typing import Final

from impl.host.printable import printable
from impl.host.progress import progress_hidden

PROGRAM: Final = "python -m impl.server"


def complain(text: str) -> None:
    """Report an error on standard error; each line begins with the program's name."""
    with progress_hidden():
        for line in text.split("\n"):
            print(f"amberio: {printable(line)}", file=sys.stderr)
