"""Integration with the host: file permissions, safe terminal output, and returning freed memory."""
