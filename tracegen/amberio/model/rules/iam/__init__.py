"""The model's rules for IAM and STS (IAM and STS API References; docs/operate/security.md). Read `calls.py` first."""
