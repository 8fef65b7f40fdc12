"""Signs, sends and counts the HTTP requests to origins."""
