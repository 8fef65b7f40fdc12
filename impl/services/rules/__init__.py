"""The rules that owners give their buckets, and what they mean for an object. Pure.

Each is a struct with the shape and the names of S3's document, which a bucket's register keeps as JSON.
"""
