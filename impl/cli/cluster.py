"""`amberio cluster`: operations on all nodes."""

import time
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated
from zipfile import ZIP_DEFLATED, ZipFile

import msgspec
import typer
from rich.text import Text

from impl.api.admin.reports import ClusterStatus
from impl.cli.declarations import command, group
from impl.cli.durability import count_copies, exit_code, notes
from impl.cli.http import CommandError, Unavailable
from impl.cli.nodes import (
    WAIT_S,
    Wait,
    cluster_status,
    nodes_table,
    rebalancing_line,
    report_of,
    reports,
    restart_and_wait,
    wait_until,
)
from impl.cli.output import moment, print_for_people, print_json, state, table
from impl.cli.program import warn
from impl.cli.session import Session
from impl.host.progress import progress
from impl.services.admin.node_backup import new_file
from impl.services.recovery.losses import Exposure

app = group("Check, heal, reload or restart the cluster, and finalize upgrades.")


@command(app, "cluster status", "cluster status --json | jq .health")
def status(session: Session) -> None:
    """Show the health of the cluster, and what would be lost with the site. Exits with 1 unless healthy."""
    found = cluster_status(session)
    slots, exposure = found.slots, msgspec.convert(session.admin("GET", "/recovery"), Exposure)
    session.show(
        msgspec.structs.asdict(found) | {"exposure": exposure},
        Text.assemble(f"cluster {found.cluster_id} is ", state(found.health), f", as seen from {found.seen_from}"),
        f"slots: {slots.complete} with all replicas, {slots.degraded} degraded, {slots.unavailable} without a quorum",
        f"version: {found.version}{_upgrade_note(found)}",
        *_node_lines(found),
        "",
        nodes_table(found.nodes),
        *(
            f"disks of {at.node}: {rebalancing_line(work)}"
            for at in found.nodes
            if (work := at.report and at.report.rebalancing)
        ),
        *(f"problem: {problem}" for problem in found.problems),
        "",
        *_exposure_lines(exposure),
    )
    if any(each.report and each.report.origin and each.report.origin.quarantined for each in found.nodes):
        warn("some objects cannot be shipped to their origin; see `amberio origin status BUCKET`")
    raise typer.Exit(0 if found.health == "healthy" else 1)


def _upgrade_note(found: ClusterStatus) -> str:
    behind = [each.node for each in found.nodes if each.report and each.report.supported_version == found.version]
    if found.is_finalizing:
        return "; finalizing has begun, and completes when all nodes run the new release"
    if not any(each.report and each.report.supported_version > found.version for each in found.nodes):
        return ""
    return f"; not upgraded yet: {', '.join(behind)}" if behind else "; to end the upgrade: `amberio cluster finalize`"


def _node_lines(found: ClusterStatus) -> Iterator[str]:
    reports = {each.node: each.report for each in found.nodes if each.report}
    if workers := [f"{report.http_workers} on {node}" for node, report in reports.items() if report.http_workers]:
        yield f"HTTP workers: {', '.join(workers)}"
    for node, report in reports.items():
        if verified := report.verification:
            so_far = f"{verified.events:,} events checked, the last pass {verified.age_s} s ago"
            yield f"continuous verification on {node}: {so_far if verified.events else 'no events checked yet'}"
    for each in found.nodes:
        if each.report is None and each.failed_disks:
            yield f"failed disks on {each.node} when it was last reached: {each.failed_disks}"


@command(app, "cluster finalize --dry-run", "cluster finalize")
def finalize(
    session: Session,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only check that all nodes are ready.")] = False,
) -> None:
    """End an upgrade: use the formats and features of the new release. No node can go back afterwards.

    It is refused while a node is down or runs an earlier release. It is safe to repeat.
    """
    with progress("finalizing"):
        result = session.admin("POST", "/cluster/finalize", dry_run=dry_run)
    before, version = result["before"], result["version"]
    if before == version:
        session.show(result, f"the cluster has version {version} already")
    elif dry_run:
        session.show(result, f"all nodes are ready for version {version}; the cluster still has version {before}")
    else:
        session.show(result, f"the cluster version has risen from {before} to {version}")


@command(app, "cluster checkpoint")
def checkpoint(
    session: Session,
    forget_outdated: Annotated[
        bool,
        typer.Option("--forget-outdated", help="Stop reporting outdated checkpoints that the cluster cannot mark."),
    ] = False,
) -> None:
    """Save the cluster's own state and all volumes at its origin now, for `amberio recover`.

    Exits with 1 if no origin keeps the cluster's state.
    """
    with progress("saving"):
        response = session.admin("POST", "/recovery/checkpoint", forget_outdated=forget_outdated or None)
    exposure = msgspec.convert(response, Exposure)
    session.show(exposure, *_exposure_lines(exposure))
    raise typer.Exit(0 if exposure.url else 1)


def _exposure_lines(exposure: Exposure) -> Iterator[str]:
    yield f"lost if the site were lost now: {exposure.summary}"
    for loss in exposure.losses:
        yield f"  {loss.text}" + ("" if loss.seconds is None else f" ({loss.seconds:.0f} s)")
    if exposure.url:
        last = moment(exposure.verified_ms) if exposure.verified_ms else "none yet"
        yield f"recover from: {exposure.url} (last dry run: {last})"


@command(app, "cluster reload")
def reload(session: Session) -> None:
    """Reload configuration, keys and certificates on all nodes.

    Exits with 1 if a node refuses a part, does not answer, or now lacks a master key that the cluster needs.
    """
    nodes, is_whole = reports(session)
    responses = {node: session.admin("POST", f"/nodes/{node}/reload") for node in nodes}
    rows = [
        (node, "; ".join(response["refused"]) or "reloaded", ", ".join(response["restart_needed"]) or None)
        for node, response in responses.items()
    ]
    session.show(responses, table(("node", "result", "needs a restart"), rows))
    lacking = {node: keys for node, response in responses.items() if (keys := response.get("missing_keys"))}
    for node, keys in lacking.items():
        warn(f"{node} lacks the master keys {', '.join(keys)}, which are in use; add them to its encryption.keys again")
    is_refused = any(response["refused"] for response in responses.values())
    raise typer.Exit(0 if is_whole and not is_refused and not lacking else 1)


@command(app, "cluster restart")
def restart(
    session: Session,
    pause: Annotated[
        float,
        typer.Option(
            min=0, metavar="SECONDS", help="Pause this long after each restart, so that load balancers see the node."
        ),
    ] = 5.0,
    wait: Wait = WAIT_S,
) -> None:
    """Restart all nodes, one at a time, and each only while the cluster is healthy.

    Behind a load balancer that checks health, no request fails. Each node keeps its process id, and runs the code that
    is installed now.
    """
    found = cluster_status(session)
    if found.health != "healthy":
        raise CommandError(f"the cluster is {found.health}, so nothing was restarted: {'; '.join(found.problems)}")
    if not found.can_spare_a_node:
        raise CommandError("this cluster has no quorum while a node is down; use `amberio nodes restart` for each")
    nodes = [each.node for each in found.nodes]
    for node in nodes:
        restart_and_wait(session, node, wait)
        with progress(f"letting clients return to {node}"):
            time.sleep(pause)
        wait_until("the cluster is healthy", lambda: cluster_status(session).health == "healthy", wait)
        if not session.as_json:
            print_for_people(f"{node} has restarted")
    session.show({"restarted": nodes})


@command(app, "cluster heal")
def heal(
    session: Session,
    wait: Wait = 3600.0,
    verify: Annotated[
        bool, typer.Option(help="After healing, read every copy and replace those that are damaged.")
    ] = True,
) -> None:
    """Have every node fetch what it has missed from the other replicas now (anti-entropy).

    Exits with 1 unless all copies are present afterwards.
    """
    nodes, is_whole = reports(session)
    for node in nodes:
        session.admin("POST", f"/nodes/{node}/heal")
    wait_until("healing is over", lambda: not any(report_of(session, node).healing.is_running for node in nodes), wait)
    passes = {node: report_of(session, node).healing for node in nodes}
    rows = [(node, of.behind, of.healed, of.errors, "; ".join(of.failures) or None) for node, of in passes.items()]
    session.show(passes, table(("node", "behind", "healed", "errors", "failures"), rows))
    if not is_whole or any(of.errors or of.failures for of in passes.values()):
        raise typer.Exit(1)
    if not verify:
        return
    found = count_copies(session, wait, repairs=True)
    if not session.as_json:
        if found.short:
            print_for_people(
                f"{found.short} of {found.objects} objects still lack a verified copy, such as "
                f"{found.examples[0].path}; see `amberio durability`"
            )
        print_for_people(*notes(found.kinds))
    raise typer.Exit(1 if exit_code(found.kinds) else 0)


@command(app, "cluster support-bundle support.zip", name="support-bundle")
def support_bundle(session: Session, file: Annotated[Path, typer.Argument(help="The ZIP file to write.")]) -> None:
    """Collect the status, versions, configuration, metrics and logs of all nodes.

    The bundle has no secrets and no contents of objects. It has addresses, and logs may name buckets and objects.
    """
    status, missing = cluster_status(session), []
    with new_file(file) as opened, ZipFile(opened, "w", ZIP_DEFLATED) as bundle, progress("asking the nodes"):
        bundle.writestr("cluster.json", _indented(status))
        for node in (each.node for each in status.nodes):
            try:
                found = session.admin("GET", f"/nodes/{node}/diagnostics")
            except Unavailable as error:
                warn(f"{node} is left out: {error}")
                missing.append(node)
                continue
            bundle.writestr(f"{node}/versions.json", _indented(found["versions"]))
            bundle.writestr(f"{node}/configuration.json", _indented(found["configuration"]))
            bundle.writestr(f"{node}/metrics.txt", found["metrics"])
            bundle.writestr(f"{node}/log.txt", "\n".join(found["log"]))
    session.show({"file": str(file), "missing": missing}, f"wrote {file}")
    raise typer.Exit(1 if missing else 0)


def _indented(value: object) -> bytes:
    return msgspec.json.format(msgspec.json.encode(value))


@command(app, "cluster openapi > openapi.json")
def openapi(session: Session) -> None:
    """Print the OpenAPI document of the admin API."""
    print_json(session.admin("GET", "/openapi.json"))
