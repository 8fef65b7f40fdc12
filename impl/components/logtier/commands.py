"""The commands `amberio log` and `amberio restore bucket`, which manage the log tier."""

import asyncio
from contextlib import AsyncExitStack, ExitStack
from typing import Annotated

import typer

from impl.base.environment import RealClock, RealRandom
from impl.base.units import size
from impl.cli.declarations import AsJson, command, group
from impl.cli.http import CommandError
from impl.cli.output import print_for_people, print_json, table
from impl.cli.program import Config, load_settings, warn
from impl.cli.session import Session
from impl.components.logtier import opening, recovery
from impl.components.logtier.cold.reader import ColdTier
from impl.components.logtier.settings import LogSettings
from impl.config.settings import Settings
from impl.host.progress import progress
from impl.origin.remote.connector import open_default_origin
from impl.tracing.tracer import SharedTrace

app = group("The log-authoritative tier.")
restore_bucket_app = group()


@command(app, "log status")
def status(session: Session) -> None:
    """Show which sequence numbers the log, the node's hot tier and the origin each hold."""
    found = session.admin("GET", "/log")
    rows = (
        ("log", found["trimmed"] + 1, found["last"], size(found["log_bytes"])),
        (f"hot tier of {found['node_id']}", found["purged"] + 1, found["applied"], size(found["hot_bytes"])),
        ("origin", max(found["floor"], 1), found["hwm"], size(found["origin_bytes"])),
    )
    summary = "term {term}, low watermark {lwm}, {runs} runs in the origin; {node_id} is a {role}".format(**found)
    shown = [(where, *((first, last) if first <= last else (None, None)), held) for where, first, last, held in rows]
    session.show(found, table(("where", "from", "to", "size"), shown), summary)


@command(app, "log release 1200")
def release(session: Session, seq: Annotated[int, typer.Argument(min=0, help="A sequence number.")]) -> None:
    """Raise the low watermark, so that entries up to it are shipped. For log.low_water_mark: manual."""
    found = session.admin("POST", "/log/release", seq=seq)
    session.show(found, f"the low watermark is {found['lwm']}")


@command(app, "log drill")
def drill(session: Session) -> None:
    """Check that the log's buckets can be restored, by reading all their data. Exits with 1 if they cannot."""
    with progress("reading the origin"):
        found = session.admin("POST", "/log/drill")
    verdict = "NOT RESTORABLE" if found["problems"] else "restorable from {floor} to {last}".format(**found)
    session.show(found, *found["problems"], f"{verdict}; read {size(found['read_bytes'])} in {found['runs']} runs")
    raise typer.Exit(1 if found["problems"] else 0)


@command(app, "log rehydrate photos --prefix 2026/")
def rehydrate(
    session: Session,
    bucket: Annotated[str, typer.Argument(help="A logged bucket.")],
    prefix: Annotated[
        str, typer.Option(metavar="TEXT", help="Include only the keys that begin with this prefix.")
    ] = "",
) -> None:
    """Copy objects from the origin back into the hot tier (the local store) of the node at the endpoint."""
    objects, size_bytes, after = 0, 0, None
    with progress(f"reading {bucket}"):
        while True:
            page = session.admin("POST", f"/buckets/{bucket}/rehydrate", prefix=prefix, after=after)
            objects, size_bytes = objects + page["objects"], size_bytes + page["size_bytes"]
            if (after := page["next_after"]) is None:
                break
    session.show({"objects": objects, "size_bytes": size_bytes}, f"{objects:,} objects; fetched {size(size_bytes)}")


@command(app, "log forget amberio-log")
def forget(
    session: Session, name: Annotated[str, typer.Argument(help="The name that the log had in the setting log.name.")]
) -> None:
    """GIVE UP the buckets in a log that is no longer configured, so that keys and tenants are not kept for them."""
    session.show(session.admin("POST", "/log/forget", name=name), f"nothing is kept for the log {name} any more")


@command(app, "log reseed --conf config.yaml")
def reseed(context: typer.Context, config: Config, as_json: AsJson = False) -> None:
    """Start an empty log where the origin ends, after a loss or a move. ENTRIES THAT WERE NOT SHIPPED ARE LOST."""
    settings = load_settings(context, config)
    if settings.of(LogSettings).backend == "none":
        raise CommandError(f"{config}: log.backend is none; give the configuration of the nodes that had a log")
    with progress("reading the origin"):
        hwm, seq = asyncio.run(_reseed(settings))
    if as_json:
        print_json({"hwm": hwm, "seq": seq})
    else:
        print_for_people(f"the origin had the entries up to {hwm}; the log continues after {seq}")


@command(
    restore_bucket_app, "restore bucket photos --at 1200 --dry-run", "restore bucket photos --at 1200", name="bucket"
)
def restore_bucket(
    session: Session,
    bucket: Annotated[str, typer.Argument(help="A logged bucket.")],
    at: Annotated[
        int,
        typer.Option(
            min=0, metavar="SEQ", help="Restore the state at this sequence number, as in the header x-amberio-seq."
        ),
    ],
    prefix: Annotated[
        str, typer.Option(metavar="TEXT", help="Include only the keys that begin with this prefix.")
    ] = "",
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what would be done.")] = False,
    outside_tables: Annotated[
        bool, typer.Option("--outside-tables", help="State that no Iceberg table has files below --prefix.")
    ] = False,
) -> None:
    """Restore the objects of a logged bucket to their state at a sequence number, by making new writes.

    A restore can be repeated, and can be undone by another restore. The command exits with 1 if an object lock prevents
    a change, or if no key has the prefix. It is refused if an Iceberg table in the bucket has changed since that
    sequence number, because the table could lose its files.
    """
    before = session.admin("GET", "/log")["last"]
    wanted = {"at": at, "prefix": prefix, "dry_run": dry_run, "is_outside_tables": outside_tables}
    counts, locked, after = {"restored": 0, "deleted": 0, "unchanged": 0}, [], None
    with progress(f"restoring {bucket}") as shown:
        while True:
            page = session.admin("POST", f"/buckets/{bucket}/restore", after=after, **wanted)
            counts = {name: count + page[name] for name, count in counts.items()}
            locked += page["locked"]
            summary = ", ".join(f"{count:,} {name}" for name, count in counts.items())
            shown.update(summary)
            if (after := page["next_after"]) is None:
                break
    end = "this was a dry run" if dry_run else f"to undo this, restore it --at {before}"
    lines = (*(f"left as it is, since it is locked: {path!r}" for path in locked), f"{bucket}: {summary}; {end}")
    session.show({**counts, "locked": locked, "before": before}, *lines)
    is_unmatched = bool(prefix) and not locked and not any(counts.values())
    if is_unmatched:
        warn(f"no key begins with {prefix!r}, nor did any at {at}")
    raise typer.Exit(1 if locked or is_unmatched else 0)


async def _reseed(settings: Settings) -> tuple[int, int]:
    clock, random = RealClock(), RealRandom()
    async with AsyncExitStack() as closing:
        ordered = opening.open_log(settings, closing.enter_context(ExitStack()), clock)
        closing.push_async_callback(ordered.close)
        origin_bucket, prefix = await closing.enter_async_context(open_default_origin(settings))
        cold = ColdTier(origin_bucket, prefix + settings.of(LogSettings).prefix, SharedTrace())
        return await recovery.reseed(ordered, cold, f"reseed.{random.token()[:8]}", clock.now_ms())
