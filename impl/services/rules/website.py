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
    """The name, such as "index.html", that a website appends to a request for a folder."""

    suffix: str


class ErrorDocument(Element, frozen=True):
    """The object that a website sends as the body of responses with a 4xx status."""

    key: Annotated[str, Meta(min_length=1)]


class Elsewhere(Element, frozen=True):
    """The host to which a website redirects all requests (`RedirectAllRequestsTo`)."""

    host_name: Host
    protocol: Scheme | None = None


class RoutingCondition(Element, frozen=True):
    """The condition of a website's routing rule: a key prefix, an HTTP error status, or both.

    A rule without an error status is checked before the object is read. A rule with one applies after the read has
    failed with that status.
    """

    key_prefix_equals: str | None = None
    http_error_code_returned_equals: Annotated[int, Meta(ge=400, le=599)] | None = None


class Redirect(Element, frozen=True):
    """The target of a website's routing rule: the parts of the URL to replace, and the status (301 by default)."""

    protocol: Scheme | None = None
    host_name: Host | None = None
    replace_key_prefix_with: str | None = None
    replace_key_with: str | None = None
    http_redirect_code: Literal[301, 302, 303, 305, 307, 308] | None = None


class RoutingRule(Element, frozen=True):
    """A website's rule that redirects the requests which match `condition`, or all requests if that is None."""

    redirect: Redirect
    condition: RoutingCondition | None = None


RoutingRules = Annotated[tuple[RoutingRule, ...], Meta(min_length=1, max_length=50, extra={"item": "RoutingRule"})]
"""The 1 to 50 routing rules of a website, of which the first that matches applies."""


class PageUrl(NamedTuple):
    """The URL of a request to a website: its scheme, its host, and the object key that its path denotes."""

    scheme: str
    host: str
    key: str


class WebsiteConfiguration(Element, frozen=True):
    """A bucket's static website configuration.

    It has either a redirect of all requests, or an index document with an optional error document and routing rules.
    """

    redirect_all_requests_to: Elsewhere | None = None
    index_document: IndexDocument | None = None
    error_document: ErrorDocument | None = None
    routing_rules: RoutingRules | None = None

    @property
    def rules(self) -> tuple[RoutingRule, ...]:
        """The routing rules in order of precedence. A redirect of all requests appears as one unconditional rule."""
        if (elsewhere := self.redirect_all_requests_to) is not None:
            return (RoutingRule(Redirect(elsewhere.protocol, elsewhere.host_name)),)
        return self.routing_rules or ()

    def why_invalid(self) -> str | None:
        """Return S3's error message if this configuration is invalid, or None if it is valid."""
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
        """Return the HTTP status and target URL of the first matching redirect, or None if no rule matches.

        Args:
            error_status: The status with which reading the object has failed, or None before it is read.
        """
        for rule in self.rules:
            condition, to = rule.condition or RoutingCondition(), rule.redirect
            prefix = condition.key_prefix_equals or ""
            if page.key.startswith(prefix) and condition.http_error_code_returned_equals == error_status:
                origin = f"{to.protocol or page.scheme}://{to.host_name or page.host}"
                return to.http_redirect_code or 301, f"{origin}/{_path(to, page.key, prefix)}"
        return None


def _path(to: Redirect, key: str, prefix: str) -> str:
    """Return the percent-encoded path of a redirect's target, without the leading slash.

    A replacement that the owner has configured may contain a query or a fragment, such as `#!/`. In the visitor's key,
    such characters are escaped.
    """
    if to.replace_key_with is not None:
        return quote(to.replace_key_with, safe=punctuation)
    if to.replace_key_prefix_with is not None:
        return quote(to.replace_key_prefix_with, safe=punctuation) + quote(key.removeprefix(prefix))
    return quote(key)
