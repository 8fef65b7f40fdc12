"""A node follows the changes of its machine's AWS credentials."""

import asyncio
from pathlib import Path

import pytest

from impl.origin.client.http import HttpTransport


@pytest.mark.parametrize("variable", ["AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE"])
def test_a_renewed_file_is_read_again_once_it_is_complete(
    variable: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_PROFILE"):
        monkeypatch.delenv(name, raising=False)
    for name in ("AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE"):
        monkeypatch.setenv(name, str(tmp_path / name))
    monkeypatch.setattr("impl.origin.client.http.KEY_FILES_EVERY_S", 0)
    transport = HttpTransport()

    def key_after(text: str) -> str | None:
        (tmp_path / variable).write_text(f"[default]\naws_access_key_id={text}")
        key = asyncio.run(transport.default_key())
        return key.access_key_id if key else None

    assert key_after("old\naws_secret_access_key=s") == "old"
    assert key_after("new") == "old"
    assert key_after("new\naws_secret_access_key=s") == "new"
