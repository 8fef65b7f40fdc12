"""Server-side encryption of object bodies, for every API. The storage layers below see only ciphertext.

See docs/operate/security.md#encrypt-objects.
"""
