"""The log of a bucket that an application has used under faults, and the checks and reports that are based on it.

`log` defines the records, and `wire` makes them from HTTP messages. `replay` checks a log against the specification of
S3, and `protocol` against the application's own. `finding` selects the requests that explain a broken promise.
"""
