"""Serves the console's pages and static files.

No authentication is required, because the pages reveal only the cluster's region and the node's time.
"""

import json
from functools import cache
from importlib import resources
from pathlib import Path
from typing import TYPE_CHECKING, Final

import xxhash

from impl.api.http.exchange import Operation, Request, Response
from impl.api.http.routes import Route
from impl.base.environment import Clock, Random
from impl.base.errors import NoSuchRoute
from impl.origin.definition.options import OPTIONS, default_of

if TYPE_CHECKING:
    import jinja2

PREFIX: Final = "/_console"
PAGES: Final = {
    "cluster": "Cluster",
    "buckets": "Buckets",
    "objects": "Objects",
    "cache": "Cache",
    "tables": "Tables",
    "shares": "Shares",
    "users": "Users",
    "roles": "Roles",
    "policies": "Policies",
    "tenants": "Tenants",
    "simulator": "Simulator",
    "audit": "Audit log",
    "verify": "Verify",
}
"""The title of each page of the console, keyed by the name of the page's template and script."""

POLICY: Final = (
    # by nonce, as 'self' would allow every stored object
    "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; connect-src 'self'; img-src 'self'; "
    "media-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
)
_PAGE_HEADERS: Final = (
    ("Content-Type", "text/html; charset=utf-8"),
    ("Cache-Control", "no-store"),
    ("Cross-Origin-Opener-Policy", "same-origin"),
    ("Referrer-Policy", "no-referrer"),
)
_TYPES: Final = {".js": "text/javascript; charset=utf-8", ".css": "text/css; charset=utf-8", ".svg": "image/svg+xml"}
_HERE: Final = Path(str(resources.files("impl.components.console")))


class ConsoleApi:
    """The HTTP handlers of one node's web console. Templates and static files are loaded at their first use."""

    def __init__(self, region: str, clock: Clock, random: Random) -> None:
        self._region = region
        self._clock = clock
        self._random = random

    def routes(self) -> tuple[Route, ...]:
        """Return the HTTP routes for the console's static files and pages."""
        return (
            Route(PREFIX + "/static/.+", {"GET": Operation("console_file", self.file)}),
            Route(PREFIX + "(?:/[a-z]*)?", {"GET": Operation("console_page", self.page)}),
        )

    async def page(self, request: Request) -> Response:
        """Render the page that the URL names, or redirect to the cluster page if there is no such page.

        The page includes this node's time, so that a browser with a wrong clock can still sign requests.
        """
        name = request.path.removeprefix(PREFIX).lstrip("/")
        if name not in PAGES:
            return Response(302, (("Location", f"{PREFIX}/cluster"),))
        nonce = self._random.token()
        values = {"page": name, "pages": PAGES, "nonce": nonce, "region": self._region, "now_ms": self._clock.now_ms()}
        body = _templates().get_template(f"{name}.html").render(values).encode()
        return Response(200, (*_PAGE_HEADERS, ("Content-Security-Policy", POLICY.format(nonce=nonce))), body, len(body))

    async def file(self, request: Request) -> Response:
        """Serve a script, style sheet or image, or respond with 304 if the browser's copy is current.

        Raises:
            NoSuchRoute: The console has no such file.
        """
        name = request.path.removeprefix(f"{PREFIX}/")
        if (body := _files().get(name)) is None:
            raise NoSuchRoute(f"the console has no file {name[:100]!r}")
        etag = f'"{xxhash.xxh3_64_hexdigest(body)}"'
        headers = (("Content-Type", _TYPES[Path(name).suffix]), ("ETag", etag), ("Cache-Control", "no-cache"))
        return Response(304) if request.header(b"if-none-match") == etag else Response(200, headers, body, len(body))


@cache
def _templates() -> "jinja2.Environment":
    import jinja2

    loader = jinja2.FileSystemLoader(_HERE / "templates")
    templates = jinja2.Environment(loader=loader, autoescape=True, undefined=jinja2.StrictUndefined, auto_reload=False)
    options = [{"name": name, "preset": default_of(name), **vars(option)} for name, option in OPTIONS.items()]
    templates.globals["origin_options"] = json.dumps(options)
    return templates


@cache
def _files() -> dict[str, bytes]:
    found = (file for file in (_HERE / "static").rglob("*") if file.suffix in _TYPES)
    return {file.relative_to(_HERE).as_posix(): file.read_bytes() for file in found}
