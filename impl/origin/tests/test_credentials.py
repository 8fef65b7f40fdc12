"""A node follows the changes of its machine's AWS credentials, and outlasts the failures of their provider."""

import asyncio
import threading
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from botocore.credentials import RefreshableCredentials

from impl.origin.remote.client.credentials import TIMEOUT_S, MachineCredentials
from impl.origin.remote.client.http import HttpTransport
from impl.origin.remote.client.transport import TransportError


class Provider:
    """A provider of keys that are always due for renewal. Each key is named by the number of its search."""

    def __init__(self) -> None:
        self.searches = 0
        self.now = datetime.now(UTC)
        self.lifetime = timedelta(minutes=9)
        self.error: Exception | None = None
        self.hangs, self.responds = threading.Event(), threading.Event()
        self.responds.set()

    def get_credentials(self) -> RefreshableCredentials:
        self.searches += 1
        if not (responds := self.responds).is_set():
            self.hangs.set()
            responds.wait()
        if self.error:
            raise self.error
        name, expiry = str(self.searches), self.now + self.lifetime
        fields = {"access_key": name, "secret_key": "s", "token": "t", "expiry_time": expiry.isoformat()}
        return RefreshableCredentials(name, "s", "t", expiry, lambda: fields, "test", lambda: self.now)


@pytest.fixture
def provider(monkeypatch: pytest.MonkeyPatch) -> Iterator[Provider]:
    monkeypatch.setattr("botocore.session.Session", lambda: provider)
    for name, value in {"CHECK_EVERY_S": 0, "RENEW_EVERY_S": 0, "PROMPT_S": 30}.items():
        monkeypatch.setattr(f"impl.origin.remote.client.credentials.{name}", value)
    yield (provider := Provider())
    provider.responds.set()


def test_a_valid_key_is_used_while_one_renewal_hangs_and_an_expired_one_is_not(
    provider: Provider, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario() -> None:
        credentials, loop = MachineCredentials(), asyncio.get_running_loop()
        real_time = loop.time

        def set_clock_ahead(time_s: float) -> None:
            monkeypatch.setattr(loop, "time", lambda: real_time() + time_s)

        first = await credentials.key()
        monkeypatch.setattr("impl.origin.remote.client.credentials.PROMPT_S", 0)
        hung = provider.responds
        hung.clear()
        assert set(await asyncio.gather(*(credentials.key() for _ in range(100)))) == {first}
        provider.now += timedelta(minutes=10)
        set_clock_ahead(TIMEOUT_S)
        with pytest.raises(TransportError, match="has not answered"):
            await credentials.key()
        await asyncio.to_thread(provider.hangs.wait)
        assert provider.searches == 2
        provider.responds = threading.Event()
        provider.responds.set()
        set_clock_ahead(2 * TIMEOUT_S)
        assert await credentials.key() not in (first, None)
        hung.set()

    asyncio.run(scenario())


@pytest.mark.parametrize("error", [OSError("no token file"), ValueError("no JSON"), KeyError(), None])
def test_any_failure_of_the_provider_is_an_outage_once_the_key_has_expired(
    provider: Provider, error: Exception | None
) -> None:
    async def scenario() -> None:
        credentials = MachineCredentials()
        first = await credentials.key()
        provider.error, provider.lifetime = error, timedelta(minutes=-1)
        assert await credentials.key() == first
        provider.now += timedelta(minutes=10)
        with pytest.raises(TransportError, match="cannot be had") as raised:
            await credentials.key()
        assert not raised.value.was_sent
        provider.error, provider.lifetime = None, timedelta(hours=1)
        assert await credentials.key() not in (first, None)

    asyncio.run(scenario())


@pytest.mark.parametrize("variable", ["AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE"])
def test_a_renewed_file_is_read_again_once_it_is_complete(
    variable: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_PROFILE"):
        monkeypatch.delenv(name, raising=False)
    for name in ("AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE"):
        monkeypatch.setenv(name, str(tmp_path / name))
    monkeypatch.setattr("impl.origin.remote.client.credentials.CHECK_EVERY_S", 0)
    monkeypatch.setattr("impl.origin.remote.client.credentials.PROMPT_S", 30)
    transport = HttpTransport()

    def key_after(text: str) -> str | None:
        (tmp_path / variable).write_text(f"[default]\naws_access_key_id={text}")
        key = asyncio.run(transport.default_key())
        return key.access_key_id if key else None

    assert key_after("old\naws_secret_access_key=s") == "old"
    assert key_after("new") == "old"
    assert key_after("new\naws_secret_access_key=s") == "new"
