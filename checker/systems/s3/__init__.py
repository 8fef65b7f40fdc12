"""Checks a recorded history of S3 requests, promise by promise. It mirrors spec/s3/S3.tla.

See docs/verify/stores.md#test-an-s3-store.

calls.py has the typed view, and model.py runs the checks. replay.py asks TLC for a second opinion. No check may refuse
a history unless every possible outcome of the unanswered requests breaks the promise.
"""
