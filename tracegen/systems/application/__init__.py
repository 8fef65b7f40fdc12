"""Tests an application that keeps its state in S3, by injecting each fault that S3 allows at each of its requests."""
