"""The model's rules for form uploads, CORS, websites (docs/use/buckets.md#websites) and access logs."""

from collections.abc import Sequence
from typing import Final
from urllib.parse import quote

from tracegen.amberio.model.patterns import OneOf
from tracegen.amberio.model.policies import is_like
from tracegen.amberio.model.principals import DENIED
from tracegen.amberio.model.request import Request, rule
from tracegen.amberio.model.rules.buckets import setting
from tracegen.amberio.model.rules.objects import put_object
from tracegen.amberio.model.steps import ACCOUNTS, ANONYMOUS, Document, Step

WEBSITES: Final = "web.test"


@rule("s3:PostObject")
def post_object(request: Request) -> Document:
    """Model an upload through an HTML form, and return the predicted response.

    The step has the parameters of PutObject. In addition, `Form` has other form fields, and `Sizes` has the minimum and
    maximum size in bytes that the signed policy allows. With `NamesFile`, the key's last segment is the file's name.
    """
    form, size_bytes = request["Form"] or {}, len(bytes(request["Body"] or b""))
    if request["Sizes"] and request.step.caller != ANONYMOUS:
        request.check(size_bytes >= request["Sizes"][0], "400 EntityTooSmall")
        request.check(size_bytes <= request["Sizes"][1], "400 EntityTooLarge")
    status = 303 if "success_action_redirect" in form else int(form.get("success_action_status", 204))
    location = form.get("success_action_redirect", f"http://localhost/{request['Bucket']}/{quote(request['Key'])}")
    return {**put_object(request), "HTTPStatus": status, "Location": location}


# -- CORS

setting("cors", "BucketCors", "CORSConfiguration", "404 NoSuchCORSConfiguration", right="BucketCORS")


@rule("http:GetPreflight")
def preflight(request: Request) -> Document:
    request.check(request["Origin"] and request["Method"] in ("GET", "PUT", "DELETE"), "400 BadRequest")
    return request.require(_cors(request, request["Method"], request["Headers"] or ()), "403 AccessForbidden")


@rule("http:GetCrossOrigin")
def cross_origin(request: Request) -> Document:
    """Predict the CORS headers of the response to a GetObject, whether or not the read succeeds."""
    return _cors(request, "GET")


def _cors(request: Request, method: str, names: Sequence[str] = ()) -> Document:
    bucket, origin = request.state.buckets.get(request["Bucket"]), request["Origin"]
    for each in bucket.settings.get("cors", {}).get("CORSRules", ()) if bucket and origin else ():
        matching = [pattern for pattern in each["AllowedOrigins"] if is_like(origin, pattern)]
        allows = all(any(is_like(name, one.lower()) for one in each.get("AllowedHeaders", ())) for name in names)
        if matching and method in each["AllowedMethods"] and allows:
            return {
                **(
                    {"allow-origin": "*"}
                    if matching[0] == "*"
                    else {"allow-origin": origin, "allow-credentials": "true"}
                ),
                "allow-methods": ", ".join(each["AllowedMethods"]),
                "allow-headers": ", ".join(names),
                "expose-headers": ", ".join(each.get("ExposeHeaders", ())),
                "max-age": str(each.get("MaxAgeSeconds", "")),
            }
    return {}


# -- websites

setting("website", "BucketWebsite", "WebsiteConfiguration", "404 NoSuchWebsiteConfiguration")


@rule("http:GetPage")
def get_page(request: Request) -> object:
    """Predict the response of a bucket's website: its status, its body or location, and its CORS headers.

    The prediction has no `body` for an error page that the server generates itself.
    """
    bucket = request.require(request.state.buckets.get(request["Bucket"]), "404 NoSuchBucket")
    site, key = request.require(bucket.settings.get("website"), "404 NoSuchWebsiteConfiguration"), request["Key"]
    cors = _cors(request, "GET")
    if redirect := _redirect(request, site, None):
        return {**redirect, **cors}
    index, is_folder = site["IndexDocument"]["Suffix"], key[-1:] in ("", "/")
    page, errors = _public(request, key + index if is_folder else key)
    if location := page.get("WebsiteRedirectLocation"):
        return {"status": 301, "location": location, **cors}
    if page:
        return {"status": 200, "body": page["Body"], **cors}
    return OneOf([{**_instead(request, site, error), **cors} for error in errors])


def _instead(request: Request, site: Document, error: str) -> Document:
    key, status = request["Key"], int(error[:3])
    may_be_folder = key and key == key.strip("/") and error in (DENIED, "404 NoSuchKey")
    if may_be_folder and _public(request, f"{key}/{site['IndexDocument']['Suffix']}")[0]:
        return {"status": 302, "location": f"/{quote(key)}/"}
    page = _public(request, site["ErrorDocument"]["Key"])[0] if "ErrorDocument" in site else {}
    return _redirect(request, site, str(status)) or {"status": status, "body": page.get("Body")}


def _public(request: Request, key: str) -> tuple[Document, list[str]]:
    """Predict an anonymous GetObject, and return its response (empty on failure) and its errors."""
    get = Request(request.state, Step(0, ANONYMOUS, "s3:GetObject", Bucket=request["Bucket"], Key=key))
    return get.try_apply() or {}, get.errors


def _redirect(request: Request, site: Document, status: str | None) -> Document:
    of_all, key = site.get("RedirectAllRequestsTo"), request["Key"]
    for each in [{"Redirect": of_all}] if of_all else site.get("RoutingRules", ()):
        condition, to = each.get("Condition", {}), each["Redirect"]
        prefix = condition.get("KeyPrefixEquals", "")
        if key.startswith(prefix) and condition.get("HttpErrorCodeReturnedEquals") == status:
            path = to.get("ReplaceKeyWith") or to.get("ReplaceKeyPrefixWith", prefix) + key.removeprefix(prefix)
            host = to.get("HostName", f"{request['Bucket']}.{WEBSITES}")
            return {
                "status": int(to.get("HttpRedirectCode", 301)),
                "location": f"{to.get('Protocol', 'http')}://{host}/{quote(path)}",
            }
    return {}


# -- access logs. Their number and keys are free, so one action switches them on, checks them and removes them.

setting("logging", "BucketLogging", "BucketLoggingStatus", {})


@rule("operator:CheckAccessLog")
def check_access_log(request: Request) -> None:
    bucket = request.require(request.state.buckets.get(request["bucket"]), "404 NoSuchBucket")
    request.check(bucket.owner in ACCOUNTS, "its owner may have no keys")
