"""HTTP/1.1 on httptools: parses requests and writes responses, without knowing what they mean."""
