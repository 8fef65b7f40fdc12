"""The cluster's master keys, which seal (encrypt and authenticate) the data keys of objects, and credentials."""
