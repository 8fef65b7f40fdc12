"""The errors of IAM and STS, with AWS's codes."""

from impl.base.s3_errors import S3Error


class DeleteConflict(S3Error, status=409):
    """The entity cannot be deleted, because something still belongs to it or refers to it."""

    remedy = "First remove what the message names."


class EntityAlreadyExists(S3Error, status=409):
    """The account already has an entity of this kind with this name. Names are not case-sensitive."""

    remedy = "Use another name."


class ExpiredTokenException(S3Error, status=400):
    """The web identity token has expired."""

    remedy = "Get a new one from its issuer."


class IDPCommunicationError(S3Error, status=400):
    """The node could not fetch the issuer's signing keys."""

    remedy = "Check that the node reaches the issuer, and try again."


class InvalidAction(S3Error, status=400):
    """The action is unknown, or not offered here."""

    remedy = "See [the list of actions](iam-actions.md)."


class InvalidAuthorizationMessageException(S3Error, status=400):
    """The encoded message is not the reference of a request that this cluster has denied."""

    remedy = "Copy the whole reference."


class InvalidClientTokenId(S3Error, status=403):
    """The key or the session is unknown, inactive or revoked."""

    remedy = "Use another key, or get a new session."


class InvalidIdentityToken(S3Error, status=400):
    """The web identity token is not from a provider of the role's account, or not for one of its clients."""

    remedy = "Check the token's issuer and audience."


class InvalidInput(S3Error, status=400):
    """A parameter is well-formed, but cannot be used."""

    remedy = "Correct what the message names."


class LimitExceeded(S3Error, status=409):
    """The change would exceed a quota."""

    remedy = "Remove what is no longer needed."


class MalformedPolicyDocument(S3Error, status=400):
    """The policy is not valid, or could not be enforced exactly."""

    remedy = "Correct the place in the policy that the message names."


class MissingAuthenticationToken(S3Error, status=403):
    """The request has no credentials."""

    remedy = "Sign it with SigV4 for the service `iam` or `sts`."


class NoSuchEntity(S3Error, status=404):
    """The account has no such user, group, role, policy, key or provider."""

    remedy = "Check the name, and the account of the key that you use."


class PackedPolicyTooLarge(S3Error, status=400):
    """The policies and tags of a session do not fit into its token."""

    remedy = "Use managed policies, or fewer tags."


class ValidationError(S3Error, status=400):
    """A parameter is missing, unknown or malformed."""

    remedy = "Correct the parameter that the message names."
