"""`tracegen s3`: finds out which promises an S3 endpoint keeps (docs/verify/s3-conformance.md).

probes.py, races.py and mix.py send requests through session.py, which records them. They judge nothing: that is left
to checker/history/s3, so a history can be judged again. certify.py runs it all, and reports.py shows the result.
"""
