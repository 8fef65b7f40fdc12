"""A bucket's configuration, and what its rules mean for an object. Pure.

Each rule is a struct with the shape and the names of S3's document, which the bucket's register keeps as JSON.
"""
