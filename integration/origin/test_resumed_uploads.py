"""A staged upload is begun again, without a quarantine, only if the origin will never let it continue.

Release 1.0 declared SHA-256 checksums for each upload. S3 then refuses parts and completions that lack them.
"""

from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import pytest

from integration.origin.test_providers import MIB, Photos, play
from tracegen.amberio.cluster.origin.providers import Execute, ProviderStore, Rule
from tracegen.amberio.cluster.scripting import until
from tracegen.backends.origin_flaws import StoreRequest
from tracegen.backends.origin_responses import s3_error
from tracegen.core.cluster import Response

pytestmark = pytest.mark.gate

BODY = b"1" * 9 * MIB


def upload_of(request: StoreRequest) -> str:
    return parse_qs(urlsplit(request.target).query).get("uploadId", [""])[0]


@pytest.mark.deep
@pytest.mark.parametrize(
    ("method", "code"),
    [("PUT", "InvalidRequest"), ("PUT", "InvalidArgument"), ("POST", "InvalidRequest"), ("POST", "InvalidPart")],
    ids=["S3's part", "MinIO's part", "S3's completion", "MinIO's completion"],
)
def test_an_upload_that_demands_checksums_after_an_upgrade_is_begun_again(
    method: str, code: str, tmp_path: Path
) -> None:
    uploads, refused, is_upgraded = dict[str, None](), list[str](), False

    def first_upload_is_of_old_release(_: ProviderStore, request: StoreRequest, __: Execute) -> Response | None:
        if request.method != method or "/large?" not in request.target or not (upload := upload_of(request)):
            return None
        uploads[upload] = None
        if not is_upgraded:
            return s3_error(503, "ServiceUnavailable")
        if upload != next(iter(uploads)):
            return None
        refused.append(upload)
        return s3_error(400, code)

    async def script(photos: Photos) -> None:
        nonlocal is_upgraded
        await photos.site.operator.reconfigure({"archive": {"quarantine_retry_s": 600}})  # as outside the simulator
        await photos.must(200, "PUT", "large", BODY)
        await until("the upload has begun", lambda: uploads)
        await photos.site.cluster.kill("n1")
        is_upgraded = True
        await photos.site.operator.launch("n1")
        assert (await photos.at_origin()).get("large") == BODY

    play(tmp_path, [Rule(first_upload_is_of_old_release, "")], script, mode="write_back")
    assert refused and len(uploads) == 2


@pytest.mark.parametrize("refused_request", ["partNumber=2", "POST"])
def test_an_upload_keeps_its_parts_while_the_key_has_expired(refused_request: str, tmp_path: Path) -> None:
    first_parts, refusals = list[str](), list[str]()

    def key_expires_twice(_: ProviderStore, request: StoreRequest, __: Execute) -> Response | None:
        if "/large?" not in request.target or not (upload := upload_of(request)):
            return None
        if "partNumber=1" in request.target:
            first_parts.append(upload)
        if refused_request not in f"{request.method} {request.target}" or len(refusals) == 2:
            return None
        refusals.append(upload)
        return s3_error(400, "ExpiredToken")

    async def script(photos: Photos) -> None:
        await photos.must(200, "PUT", "large", BODY)
        await until("both requests were refused", lambda: len(refusals) == 2)
        assert (await photos.at_origin()).get("large") == BODY

    play(tmp_path, [Rule(key_expires_twice, "")], script, mode="write_back")
    assert len(first_parts) == 1
