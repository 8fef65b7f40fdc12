"""`python -m impl.server`, and `amberio` where it is installed. See command_line.py."""

from typing import NoReturn

from impl.server.command_line import main
from impl.server.main import leave


def run() -> NoReturn:
    leave(main())


if __name__ == "__main__":
    run()
