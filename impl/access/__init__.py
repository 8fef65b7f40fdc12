"""Access control that all APIs share: identities, keys, policies, and the evaluator. It depends on no API."""
