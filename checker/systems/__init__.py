"""All that knows one particular system. Nothing else in the checker imports this package.

- amberio/ checks the runs of Amberio's server: the models `generations`, `shared-cache` and `volume`.
- s3/ checks the promises of an S3 store: the model `s3`.
- blocks.py checks the promises of a block device: the model `blocks`.
- bucket/ checks the log of a bucket that an application has used, for `tracegen app`.

pyproject.toml registers the models under the entry point `amberio.models`, as any package registers its own. Run
`make setup` after you change them.
"""
