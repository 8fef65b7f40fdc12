"""Encrypts and decrypts the bodies of objects, for every API (docs/operate/encryption.md). Nodes only ever see ciphertext."""
