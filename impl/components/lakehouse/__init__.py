"""The lakehouse: an Iceberg catalog and Delta Sharing, for tables that are stored in buckets."""
