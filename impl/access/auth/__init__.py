"""Authenticates requests and determines how their bodies are checked: AWS Signature Version 4 as in S3. The time is
an argument; the only I/O is the lookup of an IAM key.

    claim.py      what a request claims: key, scope, time, signed headers, signature
    signing.py    the canonical form of a request; keys and signatures, constant-time
    payload.py    how the body must be checked
    verifier.py   combines them

No secret, signing key or correct signature ever appears in a repr, an error or a log line of this package.
"""

from impl.access.auth.payload import Payload, PayloadKind
from impl.access.auth.verifier import AuthKind, Verified, Verifier

__all__ = ["AuthKind", "Payload", "PayloadKind", "Verified", "Verifier"]
