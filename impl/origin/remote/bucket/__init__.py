"""An exclusive origin as a bucket of objects, in S3 or in a directory, and the cluster's formats there."""
