"""Encrypts and decrypts the bodies of objects, for every API. Nodes only ever see ciphertext.

See docs/operate/encryption.md.
"""
