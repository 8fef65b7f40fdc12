"""The entry point of `python -m ci.reach`, which measures how much of the server the harness exercises."""

import typer

from ci.reach.runs import main

typer.run(main)
