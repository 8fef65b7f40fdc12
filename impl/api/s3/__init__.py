"""The S3 API: requests, responses and access control as S3 clients expect them. No storage rules live here."""
