"""Generated sequences of requests, operator actions and faults, checked against the reference model (`../model`).

`features.py` says what a run may switch on, and `draws/` makes its steps. `driver.py` executes them on a
`Deployment`, through `clients/` and `actions/`. docs/verify/model.md explains how to use and extend them.
"""
