"""`python -m ci.reach`."""

import typer

from ci.reach.runs import main

typer.run(main)
