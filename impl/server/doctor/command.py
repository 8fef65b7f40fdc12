"""The command `amberio doctor`."""

import asyncio
import sys
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import redirect_stdout
from pathlib import Path
from typing import Annotated, Any, Final

import botocore.session
import msgspec
import typer
from botocore.exceptions import BotoCoreError
from rich.text import Text

from impl.api.admin.examination import Examination, Finding
from impl.api.admin.findings import Check
from impl.cli.declarations import AsJson, Endpoint, Profile, group
from impl.cli.http import CommandError
from impl.cli.output import print_for_people, print_json, table
from impl.cli.program import Command, epilog
from impl.cli.session import Session
from impl.host.progress import progress
from impl.server.doctor.examination import before_start
from impl.server.doctor.machine import DISKS

NODE: Final = Check("node")
POLL_S: Final = 0.2
EXIT_CODES: Final = ("no error, though maybe warnings", "an error was found", "none was, but not all could be checked")
_COLOURS: Final = {"ok": "green", "skipped": "dim", "warning": "yellow", "unchecked": "yellow", "error": "red"}

app = group()


def doctor(
    config: Annotated[
        Path | None,
        typer.Option(
            "--config",
            "--conf",
            metavar="FILE",
            readable=False,
            help="Check this machine against this configuration file.",
        ),
    ] = None,
    node: Annotated[
        str | None,
        typer.Option(metavar="ID", help="Check only this node. In a running cluster, the default is all nodes."),
    ] = None,
    endpoint: Endpoint = None,
    profile: Profile = None,
    as_json: AsJson = False,
) -> None:
    """Check disks, clocks, file limits, certificates, peers and origins, and say how to fix what is wrong.

    With --config, the command checks this machine, even before the node's first start. Run it as the node's user, with
    the node's environment. Without --config, every node of a running cluster checks itself, which requires a key with
    admin:GetCluster and admin:ExamineNode.

    The checks write a temporary file to each disk, and a temporary key to each origin that is not read-only.
    """
    with progress("checking"):
        if config is not None:
            with redirect_stdout(sys.stderr):  # what the checks log
                found = dict([asyncio.run(before_start(config, node))])
        else:
            try:
                found = _of_cluster(Session(endpoint, botocore.session.Session(profile=profile), as_json), node)
            except (CommandError, BotoCoreError) as error:
                raise CommandError(f"{error}\nto check a node that does not serve, give --config there") from None
    _show(found, as_json)
    severities = {each.severity for findings in found.values() for each in findings}
    raise typer.Exit(1 if "error" in severities else 2 if "unchecked" in severities else 0)


app.command(
    cls=Command,
    short_help="Check disks, clocks, limits, certificates, peers and origins.",
    epilog=epilog(["doctor", "doctor --config config.yaml --node n1"], EXIT_CODES),
)(doctor)


def _of_cluster(session: Session, only: str | None) -> dict[str, list[Finding]]:
    members = {each["node"]: each for each in session.admin("GET", "/cluster")["nodes"]}
    if only not in (None, *members):
        raise CommandError(f"there is no node {only!r}; use one of: {', '.join(members)}")
    if not session.admin("GET", "/identity", actions="admin:ExamineNode")["allowed"]:
        raise CommandError("AccessDenied: this key is not allowed admin:ExamineNode")
    found = {node: _ask(session, "POST", member) for node, member in members.items() if only in (None, node)}
    while running := [node for node, findings in found.items() if findings is None]:  # each check has a time limit
        time.sleep(POLL_S)
        found |= {node: _ask(session, "GET", members[node]) for node in running}
    return {node: [*_problems(members[node]), *(findings or ())] for node, findings in found.items()}


def _ask(session: Session, method: str, member: Mapping[str, Any]) -> list[Finding] | None:
    """Start (POST) or poll (GET) the checks of a node, and return its findings, or None while the checks run."""
    there = "run amberio doctor --config on its machine"
    try:
        examination = msgspec.convert(session.admin(method, f"/nodes/{member['node']}/examination"), Examination)
    except CommandError as error:
        if member["report"] is None:
            return [NODE("unchecked", str(error), f"start it, or {there}")]
        return [NODE("unchecked", f"it cannot be asked: {error}", "try again")]
    if examination.is_running:
        return None
    return examination.findings or [NODE("unchecked", "it has restarted meanwhile", "try again")]


def _problems(member: Mapping[str, Any]) -> Iterator[Finding]:
    """Yield a finding for each failed disk or other problem in a node's regular status report.

    Without these findings, a cluster with known problems could appear healthy.
    """
    if (report := member["report"]) is None:
        return
    for disk in report["disks"]:
        if disk["status"] == "failed":
            text = f"disk {disk['disk']}, {disk['path']}: {disk.get('reason') or 'has failed'}"
            replace = f"amberio disk replace {member['node']} {disk['disk']}"
            yield DISKS(
                "error", text, f"if it works again, restart the node; else mount an empty one, and run `{replace}`"
            )
    for problem in report["problems"]:
        yield from NODE.of_error(problem, "see amberio cluster status, and docs/operate/runbooks.md", "warning")


def _show(found: Mapping[str, Sequence[Finding]], as_json: bool) -> None:
    rows = [(node, each) for node, findings in found.items() for each in findings]
    if as_json:
        print_json([{"node": node, **msgspec.structs.asdict(each)} for node, each in rows])
        return
    cells: list[Sequence[object]] = []
    for node, each in rows:
        cells.append((node, each.check, Text(each.severity, _COLOURS[each.severity]), each.text))
        cells += [("", "", "", f"remedy: {each.remedy}")] if each.remedy else []
    counts = Counter(each.severity for _, each in rows)
    summary = ", ".join(f"{counts[name]} {name}" for name in ("error", "warning", "unchecked", "ok"))
    print_for_people(table(("node", "check", "result", "finding"), cells), summary)
