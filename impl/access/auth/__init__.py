"""Authentication of requests with AWS signatures, and the rules by which their bodies are checked.

    claim.py      parses the claims of a request (key, scope, time, signed headers, signature)
    signing.py    computes canonical requests and signatures of version 4, and compares them in constant time
    version_2.py  parses and computes signatures of version 2
    payload.py    determines how the body must be checked
    verifier.py   combines the other modules

The current time is passed as an argument, and the only I/O is the lookup of an IAM key. No secret, signing key or
correct signature ever appears in a repr, an error or a log line of this package.
"""

from impl.access.auth.payload import Payload, PayloadKind
from impl.access.auth.verifier import AuthKind, Verified, Verifier

__all__ = ["AuthKind", "Payload", "PayloadKind", "Verified", "Verifier"]
