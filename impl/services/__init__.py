"""What the APIs mean, below any protocol: catalog, encryption, bucket rules and their jobs, SQL, volumes."""
