"""`amberio backup` and `amberio restore`: save and restore a node's disks or the cluster's configuration."""

from collections.abc import Callable
from pathlib import Path
from typing import Annotated, Final

import msgspec
import typer

from impl.api.admin.configuration import Backup
from impl.base.text import parse_json, read_text
from impl.base.units import size
from impl.cli.declarations import AsJson, command, group
from impl.cli.http import CommandError
from impl.cli.output import print_for_people, print_json, table
from impl.cli.program import Config, LocalNode, load_settings, warn
from impl.cli.session import Session
from impl.config.cluster import NodeSettings
from impl.host.progress import progress
from impl.services.admin import node_backup
from impl.storage.layout import NEEDS_ORIGIN

BACKUP_BYTES_MAX: Final = 128 * 2**20
"""The largest backup of a configuration. The server accepts 32 MiB, but a file may be indented and in UTF-16."""

File = Annotated[Path, typer.Argument(help="The file of the backup.")]
Copy = Callable[[NodeSettings, Path, node_backup.OnFile], None]

backup_app = group("Back up a node, or the cluster's configuration.")
restore_app = group("Restore a node, the configuration, or a logged bucket.")


@command(backup_app, "backup node n1.zip --conf config.yaml --node n1", name="node")
def back_up_node(
    context: typer.Context,
    file: File,
    config: Config,
    node: LocalNode = None,
    all_stopped: Annotated[
        bool, typer.Option("--all-stopped", help="Confirm that all nodes stay stopped until each is copied.")
    ] = False,
    as_json: AsJson = False,
) -> None:
    """Copy all disks of a stopped node into a file. Run it on the node's machine."""
    settings = load_settings(context, config)
    own = node_backup.with_all_disks(settings.node(node))
    if node_backup.has_stripes(own) and not all_stopped:
        raise CommandError(
            "this cluster uses erasure coding, so copies taken at different times would be inconsistent; "
            "stop all nodes until each is copied, and confirm with --all-stopped"
        )
    _copy(node_backup.back_up, own, file, as_json)
    if settings.external_log:
        warn("not in the backup: logged buckets, which are in the log and the origin")
    if any((disk.path / NEEDS_ORIGIN).exists() for disk in own.disks):
        warn("not in the backup: evicted and imported bodies, which only the origin has")


@command(restore_app, "restore node n1.zip --conf config.yaml --node n1", name="node")
def restore_node(
    context: typer.Context, file: File, config: Config, node: LocalNode = None, as_json: AsJson = False
) -> None:
    """Fill the empty disks of a stopped node from a backup. Run it as the node's user.

    Once started, the node catches up from the others. If ALL nodes are restored, run start --restored for each first.
    """
    _copy(node_backup.restore, load_settings(context, config).node(node), file, as_json)


@command(backup_app, "backup config cluster.json", name="config")
def back_up_configuration(session: Session, file: File) -> None:
    """Save all buckets' settings, identities, policies and limits, but no objects. Needs a root key.

    Secrets stay encrypted with the cluster's master key, which is not in the backup. Exits with 1 if it lacks
    buckets that the nodes' configuration hides.
    """
    with node_backup.new_file(file) as opened, progress("reading the configuration"):
        backup = session.admin("POST", "/configuration/export")
        opened.write(msgspec.json.encode(backup))
    count = len(backup["registers"])
    session.show({"file": str(file), "registers": count}, f"wrote {count} registers to {file}")
    for reason in backup["left_out"]:
        warn(f"not in the backup: {reason}")
    raise typer.Exit(1 if backup["left_out"] else 0)


@command(restore_app, "restore config cluster.json --dry-run", "restore config cluster.json", name="config")
def restore_configuration(
    session: Session,
    file: File,
    replace: Annotated[
        bool, typer.Option("--replace", help="Also undo changes since the backup. REVOKED KEYS WORK AGAIN.")
    ] = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what would be done.")] = False,
) -> None:
    """Restore the bucket settings, identities, policies and limits that the cluster lacks.

    The command needs a root key. Exits with 1 if something still differs from the backup.
    """
    try:
        backup = msgspec.convert(parse_json(read_text(file, bytes_max=BACKUP_BYTES_MAX)), Backup)
    except (ValueError, msgspec.ValidationError) as error:
        raise CommandError(f"{file} is not a backup of a configuration: {error}") from None
    with progress("restoring the configuration"):
        results = session.admin("POST", "/configuration/import", backup=backup, replace=replace, dry_run=dry_run)
    session.show(results, table(("register", "would be" if dry_run else "result"), results.items()))
    raise typer.Exit(1 if "different" in results.values() else 0)


def _copy(copy: Copy, node: NodeSettings, file: Path, as_json: bool) -> None:
    copied = {"files": 0, "size_bytes": 0}

    def summary() -> str:
        return f"{node.node_id}: copied {copied['files']:,} files, {size(copied['size_bytes'])}"

    def on_file(size_bytes: int) -> None:
        copied["files"] += 1
        copied["size_bytes"] += size_bytes
        shown.update(summary())

    try:
        with progress(summary()) as shown:
            copy(node, file, on_file)
    except OSError as error:
        raise CommandError(str(error)) from None
    if as_json:
        print_json(copied)
    else:
        print_for_people(summary())
