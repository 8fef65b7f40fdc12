"""`checker tlc`: installs a current TLC, locks the copy that a project keeps, and says which TLC is used."""

import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Final, Literal

import msgspec
import typer

from checker.cli.options import AsJson, TlcJar
from checker.errors import CannotCheck
from checker.support.progress import Progress
from checker.support.terminal import echo, echo_json
from checker.tla import features, installation, tlc
from checker.tla.installation import COMMUNITY_MODULES, LATEST, LOCK_FILE, TOOLS, TOOLS_RELEASE
from checker.tla.libraries import COMMUNITY, module_texts
from checker.verdict.scope import Release

_WHY: Final = {
    "named": f"named by --tlc-jar or ${tlc.JAR_VARIABLE}",
    "installed": "from `checker tlc install`",
    "bundled": "bundled with the checker",
}
_TRIAL: Final = "---- MODULE Trial ----\nEXTENDS SequencesExt\nASSUME Reverse(<<1, 2>>) = <<2, 1>>\n====\n"
_INSTALL: Final = "Options of install and lock"


class Status(msgspec.Struct, frozen=True):
    """A description of the TLC that the checker uses.

    `origin` is "named", "installed" or "bundled". `community` is the path of the Community Modules' jar, if there is
    one. `lacks` describes each feature that this TLC does not have. `sha256` is the checksum of `jar`, and `lock` is
    the path of the lock file that applies, if there is one.
    """

    jar: str
    origin: str
    java: str
    release: Release
    community: str | None
    downloads: list[installation.Download]
    lacks: list[str]
    sha256: str
    lock: str | None


def tlc_command(
    action: Annotated[
        Literal["status", "install", "lock", "uninstall"],
        typer.Argument(help="The action to take: status, install, lock or uninstall."),
    ] = "status",
    place: Annotated[
        str | None,
        typer.Argument(help="The folder of your repository, or your own address, whose jars to lock."),
    ] = None,
    release: Annotated[
        str | None,
        typer.Option(
            metavar="TAG",
            help="Install this release of tlaplus/tlaplus.",
            show_default=TOOLS_RELEASE,
            rich_help_panel=_INSTALL,
        ),
    ] = None,
    sha256: Annotated[
        str | None,
        typer.Option(
            "--sha256", metavar="HEX", help="Require this checksum of tla2tools.jar.", rich_help_panel=_INSTALL
        ),
    ] = None,
    community_release: Annotated[
        str | None,
        typer.Option(
            metavar="TAG",
            help="Install this release of tlaplus/CommunityModules.",
            show_default=LATEST,
            rich_help_panel=_INSTALL,
        ),
    ] = None,
    community_sha256: Annotated[
        str | None,
        typer.Option(
            "--community-sha256",
            metavar="HEX",
            help="Require this checksum of the Community Modules' jar.",
            rich_help_panel=_INSTALL,
        ),
    ] = None,
    api_url: Annotated[
        str,
        typer.Option(
            metavar="URL",
            help="Look up releases at this address of GitHub's API, or of a mirror.",
            rich_help_panel=_INSTALL,
        ),
    ] = installation.API_URL,
    tlc_jar: TlcJar = None,
    as_json: AsJson = False,
) -> None:
    """Install a current TLC, lock it for a project, or show which one is used.

    `install` downloads the TLA+ tools and the Community Modules into your cache, verifies the checksums that their
    releases publish, and makes them the default. `uninstall` returns to the bundled TLC, which is from 2020.

    `lock` fixes the TLC of a project. Upstream replaces its jars, so the project keeps its own: `lock` downloads them
    into the folder unless they are there, and writes their checksums to tlc.lock. Commit both. Where tlc.lock exists,
    `install` takes those jars, and no command uses others. To upgrade, delete the jars and run `lock` again.

    Example: checker tlc install
             checker tlc lock tools/tla
             checker tlc status
    """
    if (action == "lock") != bool(place):
        raise CannotCheck("`lock`, and no other action, takes a folder or an address: `checker tlc lock tools/tla`")
    tools = TOOLS._replace(release=release, sha256=sha256)
    community = COMMUNITY_MODULES._replace(release=community_release, sha256=community_sha256)
    if place:
        with Progress("tlc", "locking"):
            file = installation.lock_jars(place, tools, community, api_url, _try_out)
        done = f"locked the jars of {place} in {file}, which you should commit"
    elif action == "install":
        with Progress("tlc", "downloading"):
            done = installation.install(tools, community, api_url, _try_out)
    elif action == "uninstall":
        done = "uninstalled" if installation.uninstall() else "nothing was installed"
        if installation.lock_file():
            echo(f"{done}; {LOCK_FILE} applies here, so commands need `checker tlc install` again", err=as_json)
            return
    status = _status(tlc.locate(tlc_jar))
    if as_json:
        echo_json(status)
    else:
        echo("\n".join([*([] if action == "status" else [f"{done}; commands now use:"]), *_lines(status)]))


def _try_out(new: installation.Installation) -> None:
    """Raise CannotCheck unless a newly downloaded TLC works with its Community Modules."""
    with tempfile.TemporaryDirectory(prefix="checker-") as scratch:
        module = Path(scratch, "Trial.tla")
        module.write_text(_TRIAL, encoding="utf-8")
        module.with_suffix(".cfg").touch()
        outcome = tlc.of_installation(new).replay(module, (), 256, tlc.PROBE_TIMEOUT_S)
    if problem := outcome.error or outcome.violated:
        raise CannotCheck(
            f"TLC {new.tools.release} does not work with the Community Modules {new.community.release} ({problem}); "
            "nothing was changed. Use other releases"
        )


def _status(tool: tlc.Tool) -> Status:
    installed = installation.current() if tool.origin == "installed" else None
    return Status(
        jar=str(tool.jar),
        origin=tool.origin,
        java=str(tool.java),
        release=tool.release,
        community=str(tool.community) if tool.community else None,
        downloads=[installed.tools, installed.community] if installed else [],
        lacks=list(_lacks(tool)),
        sha256=installation.sha256_of(tool.jar),
        lock=str(file) if (file := installation.lock_file()) else None,
    )


def _lacks(tool: tlc.Tool) -> Iterator[str]:
    missing = tool.features.missing_keywords
    for keyword in (each for each in missing if each in features.TRANSLATED):
        yield f"the keyword {keyword}, which is {features.TRANSLATED[keyword]}"
    if refused := [each for each in missing if each not in features.TRANSLATED]:
        yield f"the keywords {', '.join(refused)}; models with these cannot be checked"
    if tool.features.missing_modules:
        yield f"the standard modules {', '.join(tool.features.missing_modules)}"
    if tool.community is None:
        own = ", ".join(sorted(module_texts([COMMUNITY]).keys() & features.COMMUNITY_MODULES))
        yield f"the Community Modules, except for the most used operators of {own}"
    elif not tool.features.can_link(tool.community):
        yield "what the Java code of the Community Modules needs; their operators are evaluated in TLA+, if at all"


def _lines(status: Status) -> Iterator[str]:
    yield from status.release.lines()
    yield f"jar: {status.jar} ({_WHY[status.origin]})"
    if status.lock:
        yield f"locked by: {status.lock}"
    yield f"Community Modules: {status.community or 'none'}"
    yield f"Java: {status.java}"
    for each in status.downloads:
        yield f"{each.name} {each.release}: SHA-256 {each.sha256}, verified against {each.verified_by}"
    yield from (f"lacks {each}" for each in status.lacks)
    for defect in status.release.defects:
        remedy = f"the checker uses {defect.neutralised_by}" if defect.neutralised_by else "this TLC gives no verdict"
        yield f"tlaplus issue {defect.issue}: {defect.effect}; {remedy}"
