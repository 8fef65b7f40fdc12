"""Programs from Debian, conda-forge and crates.io that tests need: real servers, and clients that pip does not have."""

import os
import shutil
import subprocess
import tempfile
from functools import cache
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
INSTALL_S = 300.0
BUILD_S = 3600.0


@cache
def _why_not(*commands: str) -> str | None:
    """Install missing commands if that is allowed, and return why any is still missing, or None if all exist."""
    done = subprocess.run(
        [ROOT / "ci" / "debian-packages", *commands], capture_output=True, text=True, timeout=INSTALL_S, check=False
    )
    return None if done.returncode == 0 else done.stdout.strip() or done.stderr.strip()


def need(*commands: str) -> None:
    """Make sure that commands are installed, or skip the test with the reason why they cannot be.

    Each argument is `command`, or `command=package` if the Debian package has another name. See ci/debian-packages.
    """
    reason = _why_not(*commands)
    if reason is not None:
        pytest.skip(reason)


def unpacked(*packages: str) -> Path:
    """Download and unpack Debian packages without installing them, and return the directory with their files.

    All packages get the version that apt offers for the first one, so they are compatible whatever this machine has
    installed. The test is skipped if the download fails.
    """
    script = """
        version=$(apt-cache show --no-all-versions "$1" | sed -n 's/^Version: //p')
        apt-get download "${@/%/=$version}"
    """
    return _downloaded(packages[0], script, *packages)


def unpacked_with_dependencies(package: str) -> Path:
    """Download and unpack a Debian package and the dependencies that this machine lacks, as `unpacked` does."""
    script = """
        own=(-o Dir::Cache::Archives="$PWD" -o Debug::NoLocking=1)
        apt-get "${own[@]}" install --yes --download-only --reinstall --no-install-recommends "$1"
    """
    return _downloaded(package, script, package)


def from_debian_release(release: str, package: str) -> Path:
    """Download and unpack a package from another Debian release, and return the directory with its files.

    The package comes from this machine's mirror, without its dependencies. The machine's own package lists are not
    changed. The test is skipped if the download fails.
    """
    script = """
        mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | head -n 1)
        echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $1 main" > sources.list
        mkdir -p lists/partial
        own=(-o Dir::Etc::SourceList="$PWD/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$PWD/lists")
        apt-get "${own[@]}" -o Dir::Cache="$PWD" update
        apt-get "${own[@]}" -o Dir::Cache="$PWD" download "$2"
    """
    return _downloaded(f"{package}-{release}", script, release, package)


def _downloaded(name: str, script: str, *arguments: str) -> Path:
    """Run a script that downloads Debian packages, unpack them, and return their directory.

    The result is cached under `name`, so the script runs only once. The test is skipped if the script fails.
    """
    place = ROOT / ".venv-clients" / name
    script += 'for file in *.deb; do dpkg-deb --extract "$file" files; done'
    if not place.exists():
        place.parent.mkdir(exist_ok=True)
        with tempfile.TemporaryDirectory(dir=place.parent) as scratch:
            command = ["bash", "-euc", script, "unpack", *arguments]
            done = subprocess.run(command, cwd=scratch, capture_output=True, text=True, timeout=INSTALL_S, check=False)
            if done.returncode != 0:
                pytest.skip(f"{name} cannot be downloaded: {done.stderr.strip()}")
            Path(scratch, "files").rename(place)
    return place


def from_conda_forge(command: str, package: str = "", pattern: str = "") -> str:
    """Return the path of a program that Debian lacks, installing it from conda-forge if necessary.

    The test is skipped if micromamba is missing or cannot install the program.

    Args:
        package: The conda package. The default is the command's name.
        pattern: A glob pattern for the program's file within the package. The default is `bin/COMMAND`.
    """
    package, pattern = package or command, pattern or f"bin/{command}"
    place = ROOT / ".venv-clients" / package
    found = shutil.which(command) or next(place.glob(pattern), None)
    if found is None and shutil.which("micromamba"):
        create = ["micromamba", "create", "--yes", "--prefix", str(place), "--channel", "conda-forge", package]
        subprocess.run(create, capture_output=True, timeout=INSTALL_S, check=False)
        found = next(place.glob(pattern), None)
    if found is None:
        pytest.skip(f"{command} is not installed, and micromamba is missing or cannot install it")
    return str(found)


def from_crate(crate: str, version: str) -> str:
    """Return the path of a Rust crate's program, building it if necessary, or skip the test if the build fails.

    The build is not optimised, so that it finishes sooner.
    """
    need("cargo", "cc=build-essential")
    place = ROOT / ".venv-clients" / f"{crate}-{version}"
    if not (place / "bin" / crate).exists():
        install = ["cargo", "install", f"{crate}@{version}", "--locked", "--debug", "--root", str(place)]
        environment = os.environ | {"CARGO_PROFILE_DEV_DEBUG": "0"}
        done = subprocess.run(install, env=environment, capture_output=True, text=True, timeout=BUILD_S, check=False)
        if done.returncode != 0:
            pytest.skip(f"{crate} cannot be built, perhaps as Rust is too old: {done.stderr.strip()[-1000:]}")
    return str(place / "bin" / crate)
