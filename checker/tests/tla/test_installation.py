"""`checker tlc`, against a local server that answers like GitHub's API. Its "release" is the bundled jar."""

import hashlib
import io
import json
import threading
import zipfile
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from typer.testing import CliRunner

from checker.cli.main import app
from checker.errors import CannotCheck
from checker.tla import installation, tlc, user_cache
from checker.tla.installation import LOCK_FILE

pytestmark = pytest.mark.deep

TOOLS, COMMUNITY = "tlaplus/tlaplus/releases/tags/v1.8.0", "tlaplus/CommunityModules/releases/latest"
MODULES = {
    "SequencesExt.tla": "---- MODULE SequencesExt ----\nReverse(s) == <<s[2], s[1]>>\nOnlyHere == TRUE\n====\n",
    "tlc2/overrides/TLCOverrides.class": "which an old TLC must not try to load",
}


class Releases:
    """Publishes files."""

    def __init__(self, folder: Path, url: str) -> None:
        self.folder = folder
        self.url = url

    def publish(self, release: str, name: str, content: bytes, *, has_digest: bool = True, notes: str = "") -> None:
        digest = f"sha256:{hashlib.sha256(content).hexdigest()}" if has_digest else None
        asset = {"name": name, "browser_download_url": f"{self.url}/{name}", "digest": digest}
        (self.folder / name).write_bytes(content)
        (file := self.folder / "repos" / release).parent.mkdir(parents=True, exist_ok=True)
        file.write_text(json.dumps({"tag_name": Path(release).name, "assets": [asset], "body": notes}))

    def install(self, *options: str) -> tuple[int, str]:
        return checker("tlc", "install", "--api-url", self.url, *options)


def checker(*arguments: str) -> tuple[int, str]:
    result = CliRunner().invoke(app, arguments)
    return result.exit_code, " ".join(result.output.split())


def jar_of(files: dict[str, str]) -> bytes:
    with zipfile.ZipFile(content := io.BytesIO(), "w") as jar:
        for name, text in files.items():
            jar.writestr(name, text)
    return content.getvalue()


@pytest.fixture
def releases(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Releases]:
    (served := tmp_path / "served").mkdir()
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=served)) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        made = Releases(served, f"http://127.0.0.1:{server.server_port}")
        made.publish(TOOLS, "tla2tools.jar", tlc.locate().jar.read_bytes())
        made.publish(COMMUNITY, "CommunityModules-deps.jar", jar_of(MODULES))
        monkeypatch.setenv(user_cache.VARIABLE, str(tmp_path / "cache"))
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        monkeypatch.chdir(tmp_path)
        yield made
        server.shutdown()


def test_an_installation_is_used_until_it_is_damaged_or_removed(releases: Releases) -> None:
    Path("Uses.tla").write_text("---- MODULE Uses ----\nEXTENDS SequencesExt\nASSUME OnlyHere\n====\n")
    Path("Uses.cfg").touch()
    code, output = checker("model", "Uses.tla")
    assert code == 2 and "Unknown operator: `OnlyHere'" in output and "`checker tlc install`" in output

    content = (releases.folder / "tla2tools.jar").read_bytes()
    notes = f"sha1sum|file\n{hashlib.sha1(content).hexdigest()}|tla2tools.jar"
    releases.publish(TOOLS, "tla2tools.jar", content, has_digest=False, notes=notes)
    code, output = releases.install()
    assert code == 0 and "against the SHA-1 in the release notes" in output and "the SHA-256 of the release" in output
    assert checker("model", "Uses.tla")[0] == 0

    LOCK_FILE.unlink()
    releases.publish(COMMUNITY, "CommunityModules-deps.jar", jar_of({"SequencesExt.tla": "not TLA+"}))
    code, output = releases.install()
    assert code == 2 and "does not work with the Community Modules" in output
    status = json.loads(checker("tlc", "--json")[1])
    assert status["origin"] == "installed" and zipfile.ZipFile(status["community"]).namelist() == list(MODULES)

    Path(status["jar"]).write_bytes(content[:-1])
    code, output = checker("model", "Uses.tla")
    assert code == 2 and "is damaged" in output
    code, output = checker("tlc", "uninstall")
    assert code == 0 and "bundled" in output and "lacks the standard modules Json, TLCExt" in output


@pytest.mark.parametrize(
    ("flaw", "options", "expected"),
    [
        ("altered", (), "but the SHA-256 of the release is"),
        ("", ("--sha256", "0" * 64), "but the SHA-256 that was given is"),
        ("", ("--community-sha256", "0" * 64), "but the SHA-256 that was given is"),
        ("no checksum", (), "publishes no checksum of tla2tools.jar"),
        ("no TLC", (), "so it is not TLC"),
        ("", ("--release", "v9"), "HTTP status 404; name another release"),
        ("", ("--api-url", "http://127.0.0.1:1"), "cannot be downloaded"),
    ],
)
def test_nothing_is_installed_unless_it_is_verified(
    releases: Releases, flaw: str, options: tuple[str, ...], expected: str
) -> None:
    if flaw == "altered":
        (releases.folder / "tla2tools.jar").write_bytes(b"something else")
    elif flaw:
        releases.publish(TOOLS, "tla2tools.jar", jar_of(MODULES), has_digest=flaw != "no checksum")
    code, output = releases.install(*options)
    assert code == 2 and expected in output
    assert tlc.locate().origin == "bundled" and not LOCK_FILE.exists()


def test_only_the_jars_of_the_lock_file_are_installed_and_used(
    releases: Releases, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("checker.tla.tlc._examined", lambda tool, where: tool)
    monkeypatch.setattr("checker.cli.tlc._try_out", lambda new: None)
    assert releases.install()[0] == 0
    lock = LOCK_FILE.read_text()
    assert "to install another jar, delete" in releases.install("--release", "v9")[1]
    checker("tlc", "uninstall")
    assert "verified against the SHA-256 in tlc.lock" in releases.install()[1]

    releases.publish(TOOLS, "tla2tools.jar", b"replaced by upstream")
    assert releases.install("--api-url", "http://127.0.0.1:1")[0] == 0, "the cache has the jars"
    checker("tlc", "uninstall")
    code, output = releases.install()
    assert code == 2 and "its checksum is" in output and LOCK_FILE.read_text() == lock

    LOCK_FILE.unlink()
    assert releases.install()[0] == 0
    LOCK_FILE.write_text(lock)
    assert "not the one that tlc.lock names" in checker("tlc")[1]
    LOCK_FILE.write_text("<<<<<<< HEAD")
    assert "tlc.lock: cannot be read" in releases.install()[1]


def test_github_cannot_send_a_download_to_plain_http(releases: Releases) -> None:
    with pytest.raises(CannotCheck, match="not an HTTPS address"):
        installation._get(f"{releases.url}/tla2tools.jar", installation.API_URL)
