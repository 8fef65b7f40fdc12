"""The reference model: an executable specification of what users see of Amberio. It does no I/O.

The model is written from AWS's documentation and from the manual in `docs/operate`, and shares no code with the server.
The method is that of Bornholt et al., Using Lightweight Formal Methods to Validate a Key-Value Storage Node in Amazon
S3, SOSP 2021. Read the modules in this order:

- `steps.py`, `patterns.py`: a request as a value, and what its response must look like;
- `state.py`: the buckets, objects, identities and other state of a cluster;
- `request.py`: how to write a rule, the function that predicts the response and effect of an operation;
- `policies.py`, `access.py`: authorization;
- `rules/`: one rule for each operation, and the background jobs;
- `oracle.py`: the set of states that explain all responses so far.
"""
