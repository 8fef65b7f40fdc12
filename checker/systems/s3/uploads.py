"""Checks when multipart uploads are open. Spec: FinalAborts, ListedUploads. contents.py checks what they make.

Amazon documents that requests in flight during an abort may succeed, so only those sent after it are checked.
"""

from collections.abc import Sequence

from checker.systems.s3.calls import S3Exchange, grouped
from checker.systems.s3.promises import Findings


def check_uploads(calls: Sequence[S3Exchange], findings: Findings) -> None:
    """Record in `findings` whether a folder's multipart uploads end when aborted, and are listed while open."""
    by_upload = grouped(calls, lambda call: call.request.upload)
    lists = [call for call in calls if call.request.action == "ListMultipartUploads" and call.is_ok]
    for created in calls:
        if created.request.action == "CreateMultipartUpload" and created.is_ok:
            own = by_upload.get(created.reply.upload, [])
            _check_aborted(created, own, findings)
            for page in lists:
                _check_listed(created, own, page, findings)


def _check_aborted(created: S3Exchange, own: Sequence[S3Exchange], findings: Findings) -> None:
    abort = next((call for call in own if call.request.action == "AbortMultipartUpload" and call.is_ok), None)
    if abort is None or any(call.overlaps(abort) or (call.request.parts and call.precedes(abort)) for call in own):
        return
    for call in own:
        if call.request.body and abort.precedes(call) and (call.is_ok or call.reply.status in (400, 404)):
            reason = f"{call.request.action} succeeds after the abort"
            findings.check("aborted-uploads", not call.is_ok, reason, created, abort, call)


def _check_listed(created: S3Exchange, own: Sequence[S3Exchange], page: S3Exchange, findings: Findings) -> None:
    if not created.precedes(page) or not created.request.key.startswith(page.request.key):
        return
    is_listed = any(entry.id == created.reply.upload for entry in page.reply.entries)
    ends = [call for call in own if not call.request.part and not page.precedes(call)]
    if not ends and not page.reply.is_truncated and not page.request.after:
        findings.check("listed-uploads", is_listed, "an open upload is not listed", created, page)
    for end in ends:
        if end.is_ok and end.precedes(page) and not any(call.overlaps(end) for call in own):
            findings.check("listed-uploads", not is_listed, "an upload is listed after its end", created, end, page)
