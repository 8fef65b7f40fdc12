"""`checker tlc`: installs a current release of the TLA+ tools, and says which one is used."""

import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Final, Literal

import msgspec
import typer

from checker.cli.options import AsJson, TlcJar
from checker.errors import CannotCheck
from checker.progress import Progress
from checker.scope import PROVISIONAL, Release
from checker.terminal import echo, echo_json
from checker.tla import features, installation, tlc
from checker.tla.installation import LATEST, LOCK_FILE, TOOLS_RELEASE, Wanted
from checker.tla.libraries import COMMUNITY, module_texts

_WHY: Final = {
    "named": f"named by --tlc-jar or ${tlc.JAR_VARIABLE}",
    "installed": "from `checker tlc install`",
    "bundled": "bundled with the checker",
}
_TRIAL: Final = "---- MODULE Trial ----\nEXTENDS SequencesExt\nASSUME Reverse(<<1, 2>>) = <<2, 1>>\n====\n"
_INSTALL: Final = "Options of install"


class Status(msgspec.Struct, frozen=True):
    """A description of the TLC that the checker uses.

    `origin` is "named", "installed" or "bundled". `community` is the path of the Community Modules' jar, if there is
    one. `lacks` describes each feature that this TLC does not have.
    """

    jar: str
    origin: str
    java: str
    release: Release
    community: str | None
    downloads: list[installation.Download]
    lacks: list[str]


def tlc_command(
    action: Annotated[
        Literal["status", "install", "uninstall"],
        typer.Argument(help="The action to take: status, install or uninstall."),
    ] = "status",
    release: Annotated[
        str | None,
        typer.Option(
            metavar="TAG",
            help="Install this release of tlaplus/tlaplus.",
            show_default=f"the locked one, or {TOOLS_RELEASE}",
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
            show_default=f"the locked one, or {LATEST}",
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
    """Install a current TLC, or show which one is used.

    `install` downloads the TLA+ tools and the Community Modules into your cache, verifies the checksums that their
    releases publish, and makes them the default. `uninstall` returns to the bundled TLC, which is from 2020.

    `install` also writes the checksums to tlc.lock in the current directory. Commit that file: where it exists, the
    command installs exactly the same jars. Delete the file to upgrade.

    Example: checker tlc install
             checker tlc status
    """
    if action == "install":
        tools = Wanted("tlaplus/tlaplus", "tla2tools.jar", TOOLS_RELEASE, release, sha256)
        community = Wanted(
            "tlaplus/CommunityModules", tlc.COMMUNITY_JARS[0], LATEST, community_release, community_sha256
        )
        with Progress("tlc", "downloading"):
            installation.install(tools, community, api_url, _try_out)
        done = f"installed, and pinned in {LOCK_FILE}"
    elif action == "uninstall":
        done = "uninstalled" if installation.uninstall() else "nothing was installed"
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
            "nothing was changed. Name other releases"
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
    yield f"Community Modules: {status.community or 'none'}"
    yield f"Java: {status.java}"
    for each in status.downloads:
        yield f"{each.name} {each.release}: SHA-256 {each.sha256}, verified against {each.verified_by}"
    yield from (f"lacks {each}" for each in status.lacks)
    for defect in status.release.defects:
        remedy = f"the checker uses {defect.neutralised_by}" if defect.neutralised_by else defect.remedy
        yield f"tlaplus issue {defect.issue}: {defect.effect}; {remedy}"
    if status.release.is_outdated:
        yield f"results on your own specs are {PROVISIONAL}"
