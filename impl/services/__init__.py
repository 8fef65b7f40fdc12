"""The protocol-independent logic of the APIs: catalog, encryption, bucket rules and their jobs, SQL, volumes."""
