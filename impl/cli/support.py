"""`amberio support-bundle`."""

from pathlib import Path
from typing import Annotated
from zipfile import ZIP_DEFLATED, ZipFile

import msgspec
import typer

from impl.cli.declaring import command, group
from impl.cli.nodes import cluster_status
from impl.cli.output import warn
from impl.cli.session import Session, Unavailable
from impl.host.progress import progress
from impl.services.admin.node_backup import new_file

app = group()


@command(app, "support-bundle support.zip")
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
