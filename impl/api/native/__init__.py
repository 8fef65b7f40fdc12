"""The native API, under /_/api/v1 (docs/reference/native-api.md), and its access control."""
