"""AWS's query API for IAM and STS, on the S3 port. `operations.py` lists the actions."""
