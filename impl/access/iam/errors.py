"""The errors of IAM and STS, with AWS's codes."""

from impl.s3_errors import S3Error


class DeleteConflict(S3Error):
    """Something still belongs to the entity, or refers to it."""

    code, status = "DeleteConflict", 409
    remedy = "First remove what the message names."


class EntityAlreadyExists(S3Error):
    """The account has an entity of this kind and name, perhaps in another case."""

    code, status = "EntityAlreadyExists", 409
    remedy = "Use another name."


class ExpiredTokenException(S3Error):
    """The web identity token has expired."""

    code, status = "ExpiredTokenException", 400
    remedy = "Get a new one from its issuer."


class IDPCommunicationError(S3Error):
    """The node could not fetch the issuer's signing keys."""

    code, status = "IDPCommunicationError", 400
    remedy = "Check that the node reaches the issuer, and try again."


class InvalidAction(S3Error):
    """The action is unknown, or not offered here."""

    code, status = "InvalidAction", 400
    remedy = "See [the list of actions](iam-actions.md)."


class InvalidAuthorizationMessageException(S3Error):
    """This is not the reference of a denial in this cluster."""

    code, status = "InvalidAuthorizationMessageException", 400
    remedy = "Copy the whole reference."


class InvalidClientTokenId(S3Error):
    """The key or the session is unknown, inactive or revoked."""

    code, status = "InvalidClientTokenId", 403
    remedy = "Use another key, or get a new session."


class InvalidIdentityToken(S3Error):
    """The web identity token is not from a provider of the role's account, or not for one of its clients."""

    code, status = "InvalidIdentityToken", 400
    remedy = "Check the token's issuer and audience."


class InvalidInput(S3Error):
    """A parameter is well-formed, but cannot be used."""

    code, status = "InvalidInput", 400
    remedy = "Correct what the message names."


class LimitExceeded(S3Error):
    """The change would exceed a quota."""

    code, status = "LimitExceeded", 409
    remedy = "Remove what is no longer needed."


class MalformedPolicyDocument(S3Error):
    """The policy is not valid, or could not be enforced to the letter."""

    code, status = "MalformedPolicyDocument", 400
    remedy = "Correct the place in the policy that the message names."


class MissingAuthenticationToken(S3Error):
    """The request has no credentials."""

    code, status = "MissingAuthenticationToken", 403
    remedy = "Sign it with SigV4 for the service `iam` or `sts`."


class NoSuchEntity(S3Error):
    """The account has no such user, group, role, policy, key or provider."""

    code, status = "NoSuchEntity", 404
    remedy = "Check the name, and the account of the key that you use."


class PackedPolicyTooLarge(S3Error):
    """The policies and tags of a session do not fit into its token."""

    code, status = "PackedPolicyTooLarge", 400
    remedy = "Use managed policies, or fewer tags."


class ValidationError(S3Error):
    """A parameter is missing, unknown or malformed."""

    code, status = "ValidationError", 400
    remedy = "Correct the parameter that the message names."
