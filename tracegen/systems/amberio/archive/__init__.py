"""The S3 server that Amberio archives to during a run, and the checks of what it holds."""
