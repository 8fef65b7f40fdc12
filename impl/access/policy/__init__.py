"""AWS's policy language (IAM User Guide, "JSON policy elements", version 2012-10-17). Pure.

This package says what a single policy means. `impl/access/evaluator.py` combines all that apply to a request.
"""

from impl.access.policy.parser import or_deny_all, parse, parse_identity, parse_trust
from impl.access.policy.statements import AccessRequest, Decision, Policy, deny_all

__all__ = ["AccessRequest", "Decision", "Policy", "deny_all", "or_deny_all", "parse", "parse_identity", "parse_trust"]
