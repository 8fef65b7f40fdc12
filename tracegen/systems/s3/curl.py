"""A recorded call as a shell line that repeats it with curl. Pure."""

import shlex

from checker.history.s3.calls import S3Exchange
from tracegen.systems.s3 import wire
from tracegen.systems.s3.session import S3Target


def curl_line(call: S3Exchange, target: S3Target) -> str:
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


def _signing(target: S3Target) -> str:
    if target.credentials is None:
        return ""
    words = ["-H", f"x-amz-content-sha256: {wire.UNSIGNED_PAYLOAD}", "--aws-sigv4", f"aws:amz:{target.region}:s3"]
    token = ' -H "x-amz-security-token: $AWS_SESSION_TOKEN"' if target.credentials.token else ""
    return f' {shlex.join(words)} -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY"{token}'
