"""A bucket's website configuration, and where it redirects a request. Pure.

See "Configuring a webpage redirect" in the S3 User Guide. The structs are the schema of the XML document.
"""

from string import punctuation
from typing import Annotated, Literal, NamedTuple
from urllib.parse import quote

from msgspec import Meta

from impl.services.rules.elements import Element

Host = Annotated[str, Meta(pattern=r"\A[!-~]{1,1024}\Z")]
Scheme = Literal["http", "https"]


class IndexDocument(Element, frozen=True):
    """What is appended to a request for a folder."""

    suffix: str


class ErrorDocument(Element, frozen=True):
    """The page that is sent with a status of 4xx."""

    key: Annotated[str, Meta(min_length=1)]


class Elsewhere(Element, frozen=True):
    """The host that gets all requests."""

    host_name: Host
    protocol: Scheme | None = None


class RoutingCondition(Element, frozen=True):
    """When a rule applies: before the object is read, or, with an error code, after that has failed."""

    key_prefix_equals: str | None = None
    http_error_code_returned_equals: Annotated[int, Meta(ge=400, le=599)] | None = None


class Redirect(Element, frozen=True):
    """What a rule changes of the URL."""

    protocol: Scheme | None = None
    host_name: Host | None = None
    replace_key_prefix_with: str | None = None
    replace_key_with: str | None = None
    http_redirect_code: Literal[301, 302, 303, 305, 307, 308] | None = None


class RoutingRule(Element, frozen=True):
    """A redirect; without a condition, of every request."""

    redirect: Redirect
    condition: RoutingCondition | None = None


RoutingRules = Annotated[tuple[RoutingRule, ...], Meta(min_length=1, max_length=50, extra={"item": "RoutingRule"})]
"""The first rule that matches applies."""


class PageUrl(NamedTuple):
    """What a browser asked for."""

    scheme: str
    host: str
    key: str


class WebsiteConfiguration(Element, frozen=True):
    """Either a redirect of all requests, or an index document and the rest."""

    redirect_all_requests_to: Elsewhere | None = None
    index_document: IndexDocument | None = None
    error_document: ErrorDocument | None = None
    routing_rules: RoutingRules | None = None

    @property
    def rules(self) -> tuple[RoutingRule, ...]:
        """All redirects, in order."""
        if (elsewhere := self.redirect_all_requests_to) is not None:
            return (RoutingRule(Redirect(elsewhere.protocol, elsewhere.host_name)),)
        return self.routing_rules or ()

    def why_invalid(self) -> str | None:
        """Why S3 would refuse it, in S3's words."""
        if self.redirect_all_requests_to is not None:
            has_more = self.index_document or self.error_document or self.routing_rules
            return "RedirectAllRequestsTo cannot be provided in conjunction with other rules." if has_more else None
        if self.index_document is None:
            return "A value for IndexDocument Suffix must be provided if RedirectAllRequestsTo is empty"
        if not self.index_document.suffix or "/" in self.index_document.suffix:
            return "The IndexDocument Suffix is not well formed"
        for rule in self.rules:
            if None not in (rule.redirect.replace_key_with, rule.redirect.replace_key_prefix_with):
                return "You can only define ReplaceKeyPrefix or ReplaceKey but not both."
            if rule.redirect == Redirect() or rule.condition == RoutingCondition():
                return "Condition and Redirect cannot be empty."
        return None

    def redirect(self, page: PageUrl, error_status: int | None) -> tuple[int, str] | None:
        """The status and the URL of the first rule that matches."""
        for rule in self.rules:
            condition, to = rule.condition or RoutingCondition(), rule.redirect
            prefix = condition.key_prefix_equals or ""
            if page.key.startswith(prefix) and condition.http_error_code_returned_equals == error_status:
                origin = f"{to.protocol or page.scheme}://{to.host_name or page.host}"
                return to.http_redirect_code or 301, f"{origin}/{_path(to, page.key, prefix)}"
        return None


def _path(to: Redirect, key: str, prefix: str) -> str:
    """The owner's replacements may have a query or a fragment, such as `#!/`; the visitor's key may not."""
    if to.replace_key_with is not None:
        return quote(to.replace_key_with, safe=punctuation)
    if to.replace_key_prefix_with is not None:
        return quote(to.replace_key_prefix_with, safe=punctuation) + quote(key.removeprefix(prefix))
    return quote(key)
