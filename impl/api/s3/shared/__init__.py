"""The S3 operations on the objects of a bucket in shared mode, after this cluster has authorised them."""
