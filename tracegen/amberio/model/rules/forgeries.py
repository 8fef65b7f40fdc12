"""The model's errors for writes that are tampered with after the root key has signed them."""

from typing import Final

from tracegen.amberio.model.request import Request, rule
from tracegen.amberio.model.steps import ROOT, Step

BODY: Final = b"the-body"
_DATE: Final = r"20\d{6}(?=[T/%])"

FORGERIES: Final = {
    **{(via, "/forged", "/a"): "403 SignatureDoesNotMatch" for via in ("sigv4", "presigned", "sigv2", "presigned-v2")},
    ("sigv4", "the-body", "another"): "400 XAmzContentSHA256Mismatch",
    ("sigv4", _DATE, "20000101"): "403 RequestTimeTooSkewed",
    ("sigv4", _DATE, "20990101"): "403 RequestTimeTooSkewed",
    ("sigv2", r" 20\d\d ", " 2000 "): "403 RequestTimeTooSkewed",
    ("sigv2", "\nhost:", "\nx-amz-acl:public-read\nhost:"): "403 SignatureDoesNotMatch",
    ("presigned", "\nhost:", "\nx-amz-acl:public-read\nhost:"): "403 AccessDenied",
    ("presigned", r"forged\?", "forged?x-amz-acl=public-read&"): "403 SignatureDoesNotMatch",
    ("sigv4", "=root/", "=nobody/"): "403 InvalidAccessKeyId",
    ("sigv4", "\nhost:", "\nx-amz-acl:public-read\nhost:"): "403 AccessDenied",
    ("sigv4", "x-amz-date:", "x-amz-date:?"): "403 AccessDenied",
    ("sigv4", "/s3/", "/sqs/"): "400 AuthorizationHeaderMalformed",
    ("sigv4", "Signature=", ""): "400 AuthorizationHeaderMalformed",
    ("sigv4", "AWS4-HMAC", "Basic"): "400 InvalidArgument",
    ("presigned", _DATE, "20000101"): "403 AccessDenied",
    ("presigned", _DATE, "20990101"): "403 AccessDenied",
    **{
        ("presigned", f"{name}=", f"{name}=9999"): "400 AuthorizationQueryParametersError"
        for name in ("Algorithm", "Date", "Expires", "Signature")
    },
    ("presigned-v2", r"Expires=\d", "Expires="): "403 AccessDenied",
    ("bearer", "of-root", "of-nobody"): "403 AccessDenied",
    ("", "of-root", "of-alice"): "403 AccessDenied",
    ("signed-chunks", "the-body", "THE-BODY"): "403 SignatureDoesNotMatch",
    ("signed-chunks", "(?s)\n0;chunk.*", "\n"): "400 IncompleteBody",
    ("signed-trailer", "crc32:.{6}", "crc32:AAAAAA"): "403 SignatureDoesNotMatch",
    ("signed-trailer", "x-amz-trailer-signature.*\n", ""): "400 MalformedTrailerError",
    ("trailer", "the-body", "THE-BODY"): "400 BadDigest",
    ("trailer", "the-body", "a-longer-body"): "400 InvalidRequest",
    ("trailer", "crc32:", "sha1:"): "400 MalformedTrailerError",
    ("form", "forged", "a"): "403 AccessDenied",
    ("form", "x-ignore-", "x-amz-meta-"): "403 AccessDenied",
    ("form", "x-ignore-this", "key"): "400 InvalidArgument",
    ("form", '"policy"', '"other"'): "400 InvalidArgument",
    ("form", '"file"', '"other"'): "400 IncorrectNumberOfFilesInPostRequest",
    ("form", "(?s)the-body.*", "the"): "400 MalformedPOSTRequest",
    **{(via, "\neyJ", "\nfyJ"): "403 SignatureDoesNotMatch" for via in ("form", "form-v2")},
}
"""The expected error for each way of tampering with a signed write of `BODY` to the key `forged`.

A key of the mapping has the signing method, a regular expression to find in the request's text, and its replacement.
"""


@rule("http:PutForged")
def put_forged(request: Request) -> None:
    genuine = Request(request.state, Step(0, ROOT, "s3:PutObject", Bucket=request["Bucket"], Key="forged", Body=BODY))
    genuine.errors = request.errors = [FORGERIES[request["Forgery"]]]
    genuine.optional_errors = request.optional_errors
    genuine.apply()
