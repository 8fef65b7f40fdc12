"""Access control for all APIs: identities, keys, policies, and their single evaluation. Independent of the APIs."""
