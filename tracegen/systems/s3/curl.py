"""A recorded call as a shell line that repeats it with curl, and as a sentence. Pure."""

import shlex

from checker.history.s3.calls import LISTS, Call
from tracegen.systems.s3 import wire
from tracegen.systems.s3.session import Target


def curl_line(call: Call, target: Target) -> str:
    """The command. It takes credentials from the environment, so a report has no secret."""
    url, _, bucket = call.url.rpartition("/")
    request, message = call.request, wire.encode(call.request, bucket, target.region)
    words = ["-I"] if message.method == "HEAD" else ["-i", "-X", message.method]
    words.append(url + message.target)
    for name, value in message.headers.items():
        words += ["-H", f"{name}: {value}"]
    source = ""
    if request.action in wire.SENDS_BODY:
        ((label, size_bytes),) = request.body
        source = f"yes {shlex.quote(label)} | head -c {size_bytes // 2 if request.delivery == 'cut' else size_bytes} | "
        pace = {
            "slow": ["--limit-rate", str(size_bytes // 2)],
            "cut": ["-H", f"content-length: {size_bytes}", "--max-time", "1"],
        }
        words += ["--data-binary", "@-", *pace.get(request.delivery, ())]
    elif message.body:
        words += ["--data-binary", message.body.decode()]
    elif message.method in ("PUT", "POST"):
        words += ["-H", "content-length: 0"]
    return f"{source}curl -s {shlex.join(words)}{_signing(target)}"


def _signing(target: Target) -> str:
    if target.credentials is None:
        return ""
    words = ["-H", f"x-amz-content-sha256: {wire.UNSIGNED_PAYLOAD}", "--aws-sigv4", f"aws:amz:{target.region}:s3"]
    token = ' -H "x-amz-security-token: $AWS_SESSION_TOKEN"' if target.credentials.token else ""
    return f' {shlex.join(words)} -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY"{token}'


def describe_request(call: Call) -> str:
    """For example: PutObject a, body000017, If-None-Match: *."""
    request = call.request
    details = (
        f"{request.action} {_short(call, request.key)}".strip(),
        "+".join(piece.label for piece in request.body),
        request.if_match and f"If-Match: {request.if_match}",
        request.if_none_match and "If-None-Match: *",
        request.range and f"bytes {request.range}",
        request.version and f"version {request.version}",
        request.after and f"after {_short(call, request.after)}",
        request.delivery != "normal" and request.delivery,
    )
    return ", ".join(detail for detail in details if detail)


def describe_reply(call: Call) -> str:
    """For example: 200, ETag 9b2c…, 100 bytes of body000017."""
    reply = call.reply
    names = [
        _short(call, each.key) if call.request.action in LISTS else each.id + " (latest)" * each.is_latest
        for each in reply.entries
    ]
    names += [_short(call, prefix) for prefix in reply.prefixes]
    details = (
        f"{reply.status or 'no reply:'} {reply.code}".strip(),
        reply.etag and f"ETag {reply.etag}",
        reply.version and f"version {reply.version}",
        reply.upload and f"upload {reply.upload}",
        reply.content_range,
        reply.digest and f"{reply.size_bytes:,} bytes of {' and '.join(reply.labels) or 'no known body'}",
        call.is_ok and call.request.action.startswith("List") and str(names),
        reply.is_truncated and "truncated",
    )
    return ", ".join(detail for detail in details if detail)


def _short(call: Call, key: str) -> str:
    return key.removeprefix(f"{call.folder}/")
