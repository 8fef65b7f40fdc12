"""The native API, under /_/api/v1 (docs/reference/apis.md), and its access control."""
