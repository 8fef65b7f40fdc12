"""All that knows one particular system: Amberio's nodes, S3, a bucket under an application, and block devices."""
