"""The groups of commands for identities and their rights. They use the same API as `aws iam` and `aws sts`."""
