"""The entry point of `python -m impl.server` and of the `amberio` command. The commands are in command_line.py."""

import gc
import sys
import traceback
from typing import NoReturn


def run() -> NoReturn:
    """Execute the command line of this process, and exit with the command's exit code."""
    # Imports leave next to no garbage, but looking for it would take a tenth of their time.
    gc.disable()
    try:
        from impl.server.command_line import main
        from impl.server.main import leave
    except Exception as error:  # Python's own exit code, 1, would be a negative result
        if isinstance(error, ModuleNotFoundError) and not (error.name or "impl").startswith("impl"):
            sys.stderr.write(
                f"amberio: this needs {error.name}, which is missing; install Amberio with all its dependencies, "
                "by `pip install .` in its clone or `pip install` of its wheel\n"
            )
        else:
            traceback.print_exc()
        sys.exit(2)
    gc.freeze()
    gc.enable()
    leave(main())


if __name__ == "__main__":
    run()
