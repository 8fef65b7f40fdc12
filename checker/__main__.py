"""The entry point for `python -m checker`."""

from checker.cli.main import main

main()
