"""OpenID Connect providers: the issuers whose tokens an account accepts."""

from typing import Final

from msgspec.structs import replace

from impl.access.iam.errors import InvalidInput
from impl.access.iam.records import Provider
from impl.api.iam import entities, shapes
from impl.api.iam.call import IamCall, check_quota
from impl.api.iam.wire import IamResult, date

CLIENTS_MAX: Final = 100
THUMBPRINTS_MAX: Final = 5


def create(call: IamCall) -> IamResult:
    """Register an OpenID Connect issuer in the account, and return its ARN (CreateOpenIDConnectProvider).

    Raises:
        InvalidInput: The issuer's URL is not in the setting `access.oidc_issuers`.
    """
    url = call.parameters.text("Url")
    if url not in call.issuers:
        raise InvalidInput(f"{url} is not among the cluster's issuers; an operator adds it to access.oidc_issuers.")
    provider = replace(entities.new(call, Provider), url=url, tags=call.tags(), thumbprints=_thumbprints(call))
    _put_clients(call, provider, *call.parameters.texts("ClientIDList"))
    return {"OpenIDConnectProviderArn": call.account.arn(provider), "Tags": shapes.tags(provider) or None}


def get(call: IamCall) -> IamResult:
    """Return the URL, client ids, thumbprints and tags of a provider (GetOpenIDConnectProvider)."""
    provider = call.entity(Provider)
    return {
        "Url": provider.name,
        "ClientIDList": provider.client_ids,
        "ThumbprintList": provider.thumbprints,
        "CreateDate": date(provider.created_s),
        "Tags": shapes.tags(provider),
    }


def list_all(call: IamCall) -> IamResult:
    """Return the ARNs of all of the account's providers (ListOpenIDConnectProviders)."""
    return {"OpenIDConnectProviderList": [{"Arn": call.account.arn(one)} for one in call.account.every(Provider)]}


def delete(call: IamCall) -> None:
    """Delete a provider, which also ends the sessions that began with its tokens (DeleteOpenIDConnectProvider)."""
    call.delete(call.entity(Provider))


def add_client(call: IamCall) -> None:
    """Add a client id to the audiences accepted from a provider (AddClientIDToOpenIDConnectProvider)."""
    provider = call.entity(Provider)
    _put_clients(call, provider, *provider.client_ids, call.parameters.text("ClientID"))


def remove_client(call: IamCall) -> None:
    """Remove a client id from the audiences accepted from a provider (RemoveClientIDFromOpenIDConnectProvider)."""
    provider, gone = call.entity(Provider), call.parameters.text("ClientID")
    _put_clients(call, provider, *(client for client in provider.client_ids if client != gone))


def update_thumbprints(call: IamCall) -> None:
    """Replace the certificate thumbprints of a provider (UpdateOpenIDConnectProviderThumbprint).

    Thumbprints are stored but never checked. An issuer needs a certificate that the node trusts.
    """
    call.put(replace(call.entity(Provider), thumbprints=_thumbprints(call)))


def _put_clients(call: IamCall, provider: Provider, *clients: str) -> None:
    check_quota("ClientIdsPerOpenIdConnectProvider", set(clients), CLIENTS_MAX)
    call.put(replace(provider, client_ids=tuple(dict.fromkeys(clients))))


def _thumbprints(call: IamCall) -> tuple[str, ...]:
    thumbprints = call.parameters.texts("ThumbprintList")
    check_quota("ThumbprintsPerOpenIdConnectProvider", thumbprints, THUMBPRINTS_MAX)
    return thumbprints
