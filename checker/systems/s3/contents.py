"""Checks what reads return: bytes, ranges, ETags, checksums and metadata. Spec: WholeBodies, NoDamagedBodies."""

import math
from collections.abc import Mapping

from checker.systems.s3.calls import PUTS, READS, S3Exchange, body_digest, content, digest
from checker.systems.s3.keys import KeyHistory
from checker.systems.s3.promises import Findings


def check_contents(key: KeyHistory, keys: Mapping[str, KeyHistory], findings: Findings) -> None:
    """Record in `findings` whether each successful read of a key has the bytes and headers of some write.

    Also check that writes with a wrong checksum were refused. `keys` has all keys of the same folder, among which the
    sources of copies are looked up.
    """
    for owners in key.by_etag.values():
        if len(owners) > 1:
            findings.violate("one-etag", "different bytes have the same ETag", *owners[:2])
    refused = (call for call in key.calls if call.request.action in PUTS and call.is_condition_false)
    first_refusal_us = min((call.return_us for call in refused), default=math.inf)
    for call in key.calls:
        if call.request.delivery == "damaged":
            _check_damaged(key, call, findings)
        if call.request.action not in READS or not call.is_ok:
            continue
        if call.request.action == "HeadObject":
            put = check_etag(key, call, call.reply.etag, findings)
        else:
            put = _check_range(key, call, findings) if call.request.range else _check_body(key, call, findings)
        if put is not None:
            _check_headers(put, call, findings)
            _check_metadata(_metadata_origin(key, put, keys), put, call, findings)
            findings.held["refused-without-effect"] += first_refusal_us < call.invoke_us


def check_etag(key: KeyHistory, call: S3Exchange, etag: str, findings: Findings) -> S3Exchange | None:
    """Record in `findings` whether an ETag from a HEAD or a list belongs to an acknowledged write of the key.

    Return that write, or None unless exactly one write has the ETag. Nothing is recorded if some write's ETag is
    unknown, or if no write precedes the call.
    """
    last = key.last_write(call)
    if last is not None and all(put.is_ok and put.reply.etag for put in key.puts.values()):
        reason = f"no write of the key was acknowledged with the ETag {etag!r}"
        findings.check("one-etag", etag in key.by_etag, reason, last, call)
    return key.puts.get(key.with_etag(etag).value)


def _check_body(key: KeyHistory, read: S3Exchange, findings: Findings) -> S3Exchange | None:
    put = key.puts.get(read.reply.digest)
    if put is None:
        promise, reason, causes = _explain_body(key, read)
        findings.violate(promise, reason, *causes, read)
        return None
    findings.held.update({"whole-bodies", _body_promise(key, put)})
    if read.request.checksum and read.reply.sha256:
        reason = "the reported checksum is not that of the bytes"
        findings.check("checksums", read.reply.sha256 == read.reply.digest, reason, put, read)
    return put


def _body_promise(key: KeyHistory, put: S3Exchange) -> str:
    if not put.request.upload:
        return "whole-copies" if put.request.source else "whole-bodies"
    is_copied = any(call.request.source and call.request.upload == put.request.upload for call in key.calls)
    return "part-copies" if is_copied else "atomic-uploads"


def _explain_body(key: KeyHistory, read: S3Exchange) -> tuple[str, str, list[S3Exchange]]:
    """Return (broken promise, reason, related writes) for a read of bytes that no successful write has sent."""
    earlier = [call for call in key.calls if call.request.body and not read.precedes(call)]
    senders = [call for call in earlier if any(piece.label in read.reply.labels for piece in call.request.body)]
    for call in senders:
        if call.request.delivery == "cut":
            return "broken-connections", "the read returns a body that was never sent to its end", [call]
        is_write = call.request.action in PUTS or (call.request.delivery == "damaged" and call.outcome == "failed")
        if is_write and body_digest(call.request.body) == read.reply.digest:
            return "refused-without-effect", "the read returns the body of a refused write", [call]
    senders = senders or [call for call in earlier if call.overlaps(read)] or earlier[-1:]
    promises = {_body_promise(key, call) for call in senders}
    is_overwritten = len(key.writes) > 1 and any(step.call.overlaps(read) for step in key.writes)
    promise = promises.pop() if len(promises) == 1 and not is_overwritten else "whole-bodies"
    return promise, "the read returns bytes that are not those of any one write", senders


def _check_range(key: KeyHistory, read: S3Exchange, findings: Findings) -> S3Exchange | None:
    named = key.by_etag.get(read.reply.etag, [])
    put = next((each for each in (*named, *key.puts.values()) if _is_range_of(each, read)), None)
    reason = "the status, Content-Range or bytes are not those of the requested range of any write"
    findings.check("exact-ranges", put is not None, reason, *(named or _explain_body(key, read)[2]), read)
    # A short range may fit several writes, among them one whose ETag was never received.
    return put if put in named or all(each.is_ok for each in key.puts.values()) else None


def _is_range_of(put: S3Exchange, read: S3Exchange) -> bool:
    """Return whether a read returned exactly its requested range of this put's body (RFC 9110, section 14.1.2).

    A range that covers the whole object may be answered with 200.
    """
    whole = content(put.request.body)
    first, _, last = read.request.range.partition("-")
    start = int(first) if first else max(0, len(whole) - int(last))
    wanted = whole[start : int(last) + 1 if first and last else None]
    header = f"bytes {start}-{start + len(wanted) - 1}/{len(whole)}"
    is_described = read.reply.content_range == header if read.reply.status == 206 else wanted == whole
    return is_described and read.reply.digest == digest(wanted)


def _check_headers(put: S3Exchange, read: S3Exchange, findings: Findings) -> None:
    if put.is_ok and read.request.action == "GetObject":
        is_same = bool(read.reply.etag) and read.reply.etag == put.reply.etag
        reason = (
            "the bytes come with a different ETag than their write got" if put.reply.etag else "the write got no ETag"
        )
        findings.check("one-etag", is_same, reason, put, read)
    if read.request.if_match:
        is_wanted = read.request.if_match in (read.reply.etag, put.reply.etag)
        findings.check("conditional-reads", is_wanted, "the read returns an object with another ETag", put, read)


def _metadata_origin(key: KeyHistory, put: S3Exchange, keys: Mapping[str, KeyHistory]) -> S3Exchange | None:
    """Return the call that gave an object its metadata, or None if that call is not in the history.

    It is the creation of the multipart upload, the write of a copy's source, or the put itself.
    """
    request = put.request
    if request.upload:
        return next((call for call in key.calls if call.reply.upload == request.upload), None)
    if request.source in keys and request.action == "CopyObject" and not request.metadata:
        return keys[request.source].puts.get(body_digest(request.body))
    return put


def _check_metadata(origin: S3Exchange | None, put: S3Exchange, read: S3Exchange, findings: Findings) -> None:
    if origin is not None and origin.request.metadata:
        found = read.reply.metadata
        changed = [name for name, value in origin.request.metadata.items() if found.get(name) != value]
        reason = ", ".join(f"{name} is {repr(found[name]) if name in found else 'missing'}" for name in changed)
        findings.check("kept-metadata", not changed, reason, origin, put, read)


def _check_damaged(key: KeyHistory, put: S3Exchange, findings: Findings) -> None:
    """Record whether the store refused a write that was sent with a wrong checksum.

    A refusal counts only if the store accepts the same kind of checksum when it is right.
    """
    promise = "content-md5" if put.request.checksum == "md5" else "checksums"
    if not put.is_ok:
        alike = (call for call in key.calls if call.request.action == put.request.action)
        is_understood = any(call.is_ok and call.request.checksum == put.request.checksum for call in alike)
        findings.held[promise] += is_understood and put.reply.status == 400
    elif promise == "checksums" and not any(call.reply.sha256 for call in key.calls):
        findings.not_offered[promise] = "the store ignores x-amz-checksum-sha256, and never reports one"
    else:
        findings.violate(promise, "a body is accepted with the checksum of other bytes", put)
