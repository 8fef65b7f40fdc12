"""Reads and writes the files of Iceberg tables and views. Functions here may block, so run them in a worker."""
