"""Generated sequences of requests, operator actions and faults, checked against the reference model (`../model`).

`features.py` says what a run may switch on, and `draws/` makes its steps. `driver.py` executes them on a
`Deployment`, through `clients/` and `actions/`. docs/internals/testing.md explains how to use and extend them.

Besides the limits on that page, sequences leave these cases out:

- Steps race only on one object, on one bucket's settings, or on tables. Quotas are predicted only without races.
- With lifecycle rules, a batch delete names at most one version of each key, as a rule may act between two entries.
- Sessions and backups are not used again after a key rotation.
- Policies have no `NotPrincipal`, and test addresses and times only in IAM's policy simulator.
- Followers of the log are read only with `x-amberio-min-seq`.
- Real nodes have no followers, web identities or directory origins. Containers have no Iceberg and no SQL.
- A site is lost only once it reports that nothing would be lost, and not while a bucket's own origin has the mode
  `none`. The feature `sudden_loss` then begins up to three more writes. A lost site's later traces are not checked.
- Shared buckets are read only through S3, and their origin has no object lock.
- `versioned_origins` is not combined with `exclusive_origins`.
- Other writers change an exclusive origin only once everything is shipped, and each conflict is resolved before the
  next step. No client writes while a bucket is detached.
- With `forgotten_registers`, the times of objects and late retries are not checked.
"""
