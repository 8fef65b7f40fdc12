"""`tracegen s3`: finds out which promises an S3 endpoint keeps (docs/verify/stores.md#test-an-s3-store).

probes.py and mix.py send requests through session.py, which records them. They check nothing: that is left to
checker/systems/s3, so a history can be checked again. conformance.py makes a workload and a checker of them.
"""
