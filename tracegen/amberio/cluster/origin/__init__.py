"""The S3 server that Amberio ships to or caches during a run, and the checks against what it holds."""
