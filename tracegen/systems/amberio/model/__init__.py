"""The reference model: what users see of Amberio, as an executable specification. Pure.

It is written from AWS's documentation and from the manual in `docs/operate`, and shares no code with the server. The
method is that of Bornholt et al., Using Lightweight Formal Methods to Validate a Key-Value Storage Node in Amazon S3,
SOSP 2021. Read it in this order:

- `steps.py`, `patterns.py`: a request as a value, and what its response must look like;
- `state.py`: all that a cluster holds;
- `request.py`: how the rule of an operation is written;
- `policies.py`, `access.py`: who may do what;
- `rules/`: one rule for each operation, and the background jobs;
- `oracle.py`: the set of states that explain all responses so far.
"""
