"""IAM and STS (IAM and STS API References; docs/operate/iam.md). Start at `calls.py`."""
