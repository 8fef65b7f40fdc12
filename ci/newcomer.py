"""The script behind `make test-newcomer`, which runs the README's two commands as a reader would.

The rest of the gate runs as root, in a Git checkout, on a machine with many tools. Here, `make demo` and `make test`
run as the user `nobody`, from a source archive, and with everything that has ever made them fail on someone's machine:

- The Python is the newest that we support, and `PATH` has no compiler, Git, Java or Docker.
- The directory's name has a space and a non-ASCII letter, and the locale is `C`.
- At most 1,024 files may be open.
- The user has AWS keys, a profile and an HTTP proxy. The check fails if a command uses the profile or the proxy.
"""

import os
import pwd
import re
import select
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Final, NoReturn
from xml.etree import ElementTree

import typer

ROOT: Final = Path(__file__).resolve().parents[1]
USER: Final = "nobody"
FOLDER: Final = "my café"
OPEN_FILES_MAX: Final = 1024
BASIC_PACKAGES: Final = ("bash", "coreutils", "dash", "grep", "sed", "make")
"""The Debian packages whose programs the user has. Every installation has all of them but make."""
INHERITED: Final = re.compile(r"(PIP|UV)_.*(INDEX|CERT|TIMEOUT).*|SSL_CERT_(FILE|DIR)|(?i:https_proxy)")
"""The variables that this machine may need to reach its package index."""
ALLOWED_SKIP: Final = "zfec is not installed"


def main(
    python: Annotated[str, typer.Option(help="The version of Python to install from conda-forge.")] = "3.14",
    shard: Annotated[str, typer.Option(metavar="K/N", help="Run only the Kth of N parts of `make test`.")] = "1/1",
) -> None:
    """Run `make demo` and `make test` as an ordinary user. Exits with 1 unless both pass."""
    if os.geteuid() != 0 or not shutil.which("micromamba"):
        _fail(f"it needs root, to become the user {USER}, and micromamba, to install Python {python}")
    with tempfile.TemporaryDirectory(prefix="newcomer-") as scratch, socket.create_server(("127.0.0.1", 0)) as decoy:
        home = Path(scratch)
        source = _unpack_source_archive(home / FOLDER)
        environment = {name: value for name, value in os.environ.items() if INHERITED.fullmatch(name)}
        environment |= _cloud_settings(home, f"http://127.0.0.1:{decoy.getsockname()[1]}")
        (home / "tmp").mkdir()
        subprocess.run(["chown", "--recursive", f"{USER}:", home], check=True)
        environment |= {"HOME": str(home), "TMPDIR": str(home / "tmp"), "LANG": "C", "LC_ALL": "C"}
        environment["PATH"] = str(_install_programs(home, python))
        for command in ("make demo", f"make test REPORTS=build TEST_OPTIONS=--shard={shlex.quote(shard)}"):
            _run(command, source, environment)
            if select.select([decoy], [], [], 0)[0]:
                _fail(f"`{command}` connected to the user's HTTP proxy or AWS endpoint")
            if (home / "profile-used").exists():
                _fail(f"`{command}` asked for the credentials of the user's AWS profile")
        skips = [each.attrib["message"] for each in ElementTree.parse(source / "build/test.xml").iter("skipped")]
    if unexpected := sorted({reason for reason in skips if not reason.startswith(ALLOWED_SKIP)}):
        _fail(f"`make test` skipped tests that should run everywhere: {'; '.join(unexpected)}")
    skipped = f", but {len(skips)} tests were skipped because {ALLOWED_SKIP}" if skips else ""
    part = "" if shard == "1/1" else f", with part {shard} of the tests"
    print(f"Both commands passed for an ordinary user on Python {python}{part}{skipped}.")


def _unpack_source_archive(folder: Path) -> Path:
    """Build the working tree's source archive as `make dist` does, unpack it in `folder`, and return its root."""
    options = ("--quiet", "--sdist", "--no-build-isolation", "--python", sys.executable, "--out-dir", folder)
    subprocess.run([ROOT / "ci/uv", "build", *options], cwd=ROOT, check=True)
    (archive,) = folder.glob("*.tar.gz")
    subprocess.run(["tar", "--extract", "--file", archive], cwd=folder, check=True)
    return folder / archive.name.removesuffix(".tar.gz")


def _install_programs(home: Path, python: str) -> Path:
    """Return a new directory with links to the given version of Python and to the programs of `BASIC_PACKAGES`."""
    options = ("--quiet", "--yes", "--prefix", home / "python", "--channel", "conda-forge")
    subprocess.run(["micromamba", "create", *options, f"python={python}"], check=True)
    files = map(Path, subprocess.check_output(["dpkg", "--listfiles", *BASIC_PACKAGES], text=True).splitlines())
    programs = {file.name: file for file in files if file.is_absolute() and file.parent.name == "bin"}
    (folder := home / "bin").mkdir()
    for name, file in (programs | {"python3": home / "python/bin/python3"}).items():
        (folder / name).symlink_to(file)
    return folder


def _cloud_settings(home: Path, decoy_url: str) -> dict[str, str]:
    """Write AWS profiles that create the file `profile-used` when they are used, and return the user's variables."""
    (home / ".aws").mkdir()
    profile = f"region = eu-north-1\nendpoint_url = {decoy_url}\ncredential_process = touch {home}/profile-used\n"
    (home / ".aws/config").write_text(f"[default]\n{profile}[profile work]\n{profile}", encoding="utf-8")
    return dict.fromkeys(("HTTP_PROXY", "http_proxy", "AWS_ENDPOINT_URL", "AMBERIO_ENDPOINT"), decoy_url) | {
        "AWS_PROFILE": "work",
        "AWS_ACCESS_KEY_ID": "AKIAIOSFODNN7EXAMPLE",
        "AWS_SECRET_ACCESS_KEY": "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY",
        "AWS_SESSION_TOKEN": "the-users-session",
    }


def _run(command: str, source: Path, environment: Mapping[str, str]) -> None:
    """Run a command as `USER`, and print its duration and the size of `.venv`. Exit if the command fails."""
    user, began_s = pwd.getpwnam(USER), time.monotonic()
    print(f"{USER}$ {command}", flush=True)
    ended = subprocess.run(
        ["bash", "-c", f"ulimit -n {OPEN_FILES_MAX} && {command}"],
        cwd=source,
        env=environment,
        stdin=subprocess.DEVNULL,
        user=user.pw_uid,
        group=user.pw_gid,
        extra_groups=(),
    )
    if ended.returncode:
        _fail(f"`{command}` exited with {ended.returncode}")
    elapsed_s = time.monotonic() - began_s
    packages = len(list(source.glob(".venv/lib/*/site-packages/*.dist-info")))
    size_mib = subprocess.check_output(["du", "-sm", ".venv"], cwd=source, text=True).split()[0]
    print(f"`{command}` took {elapsed_s:.0f} s; .venv has {packages} packages and {size_mib} MiB.", flush=True)


def _fail(reason: str) -> NoReturn:
    sys.exit(f"The check as an ordinary user FAILED: {reason}.")


if __name__ == "__main__":
    typer.run(main)
