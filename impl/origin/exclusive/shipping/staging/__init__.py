"""Multipart uploads at exclusive origins, which hold a body before it is shipped."""
