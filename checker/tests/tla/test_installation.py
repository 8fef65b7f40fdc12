"""`checker tlc`, against a local server that answers like GitHub's API. Its "release" is the bundled jar."""

import hashlib
import io
import json
import shutil
import threading
import zipfile
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from unittest.mock import Mock

import pytest
from typer.testing import CliRunner

from checker.cli.main import app
from checker.errors import CannotCheck
from checker.tla import installation, tlc, user_cache
from checker.tla.cluster_tlc import ClusterTlc
from checker.tla.installation import LOCK_FILE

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
        return checker("tlc", "install", *(() if "--api-url" in options else ("--api-url", self.url)), *options)

    def lock(self, place: str, *options: str) -> tuple[int, str]:
        return checker("tlc", "lock", place, "--api-url", self.url, *options)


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
        made.publish(TOOLS, "tla2tools.jar", tlc._embedded_jar().read_bytes())
        made.publish(COMMUNITY, "CommunityModules-deps.jar", jar_of(MODULES))
        monkeypatch.setenv(user_cache.VARIABLE, str(tmp_path / "cache"))
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        monkeypatch.delenv(tlc.JAR_VARIABLE, raising=False)
        (tmp_path / "project/.git").mkdir(parents=True)
        monkeypatch.chdir(tmp_path / "project")
        yield made
        server.shutdown()


@pytest.mark.deep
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

    releases.publish(COMMUNITY, "CommunityModules-deps.jar", jar_of({"SequencesExt.tla": "not TLA+"}))
    code, output = releases.install()
    assert code == 2 and "does not work with the Community Modules" in output
    assert releases.lock("tla")[0] == 2 and not LOCK_FILE.exists() and not Path("tla").exists()
    status = json.loads(checker("tlc", "--json")[1])
    assert status["origin"] == "installed" and zipfile.ZipFile(status["community"]).namelist() == list(MODULES)

    Path(status["jar"]).write_bytes(content[:-1])
    code, output = checker("model", "Uses.tla")
    assert code == 2 and "is damaged" in output
    code, output = checker("tlc", "uninstall")
    assert code == 0 and "bundled" in output and "lacks the standard modules Json, TLCExt" in output


@pytest.mark.deep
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


@pytest.fixture
def upstream(releases: Releases, monkeypatch: pytest.MonkeyPatch) -> Releases:
    """Releases whose jars are never run, so that a test needs no Java."""
    monkeypatch.setattr("checker.tla.tlc._examined", lambda tool, where: tool)
    monkeypatch.setattr("checker.cli.tlc._try_out", lambda new: None)
    releases.publish(TOOLS, "tla2tools.jar", b"first")
    return releases


def replace_upstream(upstream: Releases) -> None:
    """Publish the jar of upstream's next commit, and empty the cache, like that of a new pull request."""
    upstream.publish(TOOLS, "tla2tools.jar", b"second")
    assert checker("tlc", "uninstall")[0] == 0


def jar_in_use() -> bytes:
    return tlc.locate().jar.read_bytes()


def refusal(result: tuple[int, str]) -> str:
    assert result[0] == 2, result
    return result[1]


def test_without_a_lock_the_latest_jar_is_installed_and_no_lock_is_written(upstream: Releases) -> None:
    assert upstream.install()[0] == 0 and not LOCK_FILE.exists()
    replace_upstream(upstream)
    assert upstream.install()[0] == 0 and jar_in_use() == b"second"


@pytest.mark.parametrize("kind", ["folder", "address"])
def test_a_locked_copy_outlives_the_jar_of_upstream(upstream: Releases, kind: str) -> None:
    folder, place = Path("tools/tla"), "tools/tla"
    if kind == "address":
        folder, place = upstream.folder / "own", f"{upstream.url}/own/"
        shutil.copytree(upstream.folder, folder, ignore=shutil.ignore_patterns("repos"))
    assert upstream.lock(place)[0] == 0 and jar_in_use() == b"first"
    replace_upstream(upstream)
    assert "is not installed; run `checker tlc install`" in refusal(checker("tlc")), "not the bundled TLC"
    assert upstream.install()[0] == 0 and jar_in_use() == b"first"
    assert "use `checker tlc lock`" in refusal(upstream.install("--release", "v9"))
    assert "name no release" in refusal(upstream.lock(place, "--release", "v9"))

    checker("tlc", "uninstall")
    (folder / "tla2tools.jar").write_bytes(b"changed")
    assert "restore the jar" in refusal(upstream.install())
    (folder / "tla2tools.jar").unlink()
    assert {"folder": ".gitignore", "address": "publish tla2tools.jar there"}[kind] in refusal(upstream.install())


def test_a_lock_applies_in_its_whole_repository_and_nowhere_else(
    upstream: Releases, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert upstream.lock("tla")[0] == 0
    Path("other/.git").mkdir(parents=True)
    monkeypatch.chdir("other")
    assert tlc.locate().origin == "bundled"
    replace_upstream(upstream)
    assert upstream.install()[0] == 0 and jar_in_use() == b"second"
    monkeypatch.chdir("../tla")
    assert upstream.install()[0] == 0 and jar_in_use() == b"first"

    Path("tla2tools.jar").unlink()
    assert upstream.lock(".")[0] == 0 and jar_in_use() == b"second" and not LOCK_FILE.exists()
    assert json.loads((".." / LOCK_FILE).read_text())["tools"]["copy"] == "tla/tla2tools.jar"


def test_a_named_jar_must_be_the_locked_one(upstream: Releases, monkeypatch: pytest.MonkeyPatch) -> None:
    assert upstream.lock("tla")[0] == 0
    monkeypatch.setenv(tlc.JAR_VARIABLE, str(upstream.folder / "tla2tools.jar"))
    assert checker("tlc")[0] == 0
    upstream.publish(TOOLS, "tla2tools.jar", b"second")
    assert "is not the TLC that" in refusal(checker("tlc"))
    Path("tla/CommunityModules-deps.jar").unlink()
    assert "is not the TLC that" in refusal(checker("tlc", "--tlc-jar", "tla/tla2tools.jar"))


def test_a_worker_of_a_cluster_must_have_the_locked_jars(upstream: Releases, monkeypatch: pytest.MonkeyPatch) -> None:
    assert upstream.lock("tla")[0] == 0
    monkeypatch.setattr(tlc.Tool, "replay", lambda *_: "replayed")
    ClusterTlc(cluster := Mock()).replay(Path("Trace.tla"), (), 256, None)
    (call,) = cluster.call.call_args.args
    monkeypatch.chdir(upstream.folder)  # the worker is outside the project
    with pytest.raises(CannotCheck, match=r"is not the one that tlc\.lock names"):
        call.function(*call.arguments)
    monkeypatch.setenv(tlc.JAR_VARIABLE, "tla2tools.jar")
    assert call.function(*call.arguments) == "replayed"


@pytest.mark.parametrize(
    ("place", "expected"),
    [
        ("https://github.com/tlaplus/tlaplus/releases/download/v1.8.0", "its files may be replaced"),
        ("https://nightly.tlapl.us/dist/", "its files may be replaced"),
        ("https://example.com/mine/releases/latest/download", "its files may be replaced"),
        ("https://me:secret@example.com/tla", "a password or a query"),
        ("https://example.com/tla?signature=secret", "a password or a query"),
        ("https://example.com/tla/tla2tools.jar", "name the folder"),
        ("../served", "a checkout would lack it"),
        ("", "takes a folder or an address"),
    ],
)
def test_a_place_that_cannot_be_fetched_again_is_not_locked(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, place: str, expected: str
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(installation, "_get", lambda *_: pytest.fail("a request would be sent"))
    output = refusal(checker("tlc", "lock", place))
    assert expected in output and "secret" not in output and not LOCK_FILE.exists()


def test_a_lock_of_format_1_holds_while_its_jars_exist_and_names_the_upgrade_step(upstream: Releases) -> None:
    jars = {"tools": ("v1.8.0", "tla2tools.jar"), "community": ("latest", "CommunityModules-deps.jar")}
    pins = {
        key: {"release": release, "sha256": installation.sha256_of(upstream.folder / name)}
        for key, (release, name) in jars.items()
    }
    LOCK_FILE.write_text(json.dumps(pins))
    code, output = upstream.install()
    assert code == 0 and "run `checker tlc lock FOLDER`" in output
    upstream.publish(TOOLS, "tla2tools.jar", b"second")
    assert upstream.install()[0] == 0 and jar_in_use() == b"first", "the cache has the jars"
    replace_upstream(upstream)
    assert "run `checker tlc lock FOLDER`" in refusal(upstream.install())
    assert upstream.lock("tla")[0] == 0 and jar_in_use() == b"second"


def test_a_lock_is_read_in_any_encoding_and_never_skipped(upstream: Releases) -> None:
    assert upstream.lock("tla")[0] == 0
    LOCK_FILE.write_text(LOCK_FILE.read_text(), encoding="utf-16", newline="\r\n")
    assert jar_in_use() == b"first"
    for text in ("", "<<<<<<< HEAD", "{}"):
        LOCK_FILE.write_text(text)
        assert "is not a lock file" in refusal(checker("tlc"))
    LOCK_FILE.write_text('{"format": 3}')
    assert "upgrade Amberio" in refusal(checker("tlc")) and "upgrade Amberio" in refusal(upstream.lock("tla"))


def test_github_cannot_send_a_download_to_plain_http(releases: Releases) -> None:
    with pytest.raises(CannotCheck, match="not an HTTPS address"):
        installation._get(f"{releases.url}/tla2tools.jar", installation.API_URL)
