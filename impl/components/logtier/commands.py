"""`amberio log`: the log-authoritative tier."""

import asyncio
import os
from contextlib import AsyncExitStack, ExitStack
from typing import Annotated

import typer

from impl.base.environment import RealClock, RealDisk, RealRandom
from impl.cli.declarations import AsJson, command, group
from impl.cli.http import CommandError
from impl.cli.output import print_for_people, print_json, size, table
from impl.cli.program import Config
from impl.cli.session import Session
from impl.components.logtier import opening, recovery
from impl.components.logtier.cold.reader import ColdTier
from impl.config.file import load
from impl.config.settings import Settings
from impl.host.progress import progress
from impl.origin.bucket.opening import open_archive
from impl.tracing.tracer import SharedTrace

app = group("The log-authoritative tier.")


@command(app, "log status")
def status(session: Session) -> None:
    """Show the positions of the log, the archive and the node."""
    found = session.admin("GET", "/log")
    rows = (
        ("log", found["trimmed"] + 1, found["last"], size(found["log_bytes"])),
        (f"hot tier of {found['node_id']}", found["purged"] + 1, found["applied"], size(found["hot_bytes"])),
        ("archive", max(found["floor"], 1), found["hwm"], size(found["archive_bytes"])),
    )
    summary = "term {term}, low watermark {lwm}, {runs} runs in the archive; {node_id} is a {role}".format(**found)
    shown = [(where, *((first, last) if first <= last else (None, None)), held) for where, first, last, held in rows]
    session.show(found, table(("where", "from", "to", "size"), shown), summary)


@command(app, "log release 1200")
def release(session: Session, seq: Annotated[int, typer.Argument(min=0, help="A sequence number.")]) -> None:
    """Raise the low watermark, so that entries up to it are shipped. For log.low_water_mark: manual."""
    found = session.admin("POST", "/log/release", seq=seq)
    session.show(found, f"the low watermark is {found['lwm']}")


@command(app, "log drill")
def drill(session: Session) -> None:
    """Read all of the log's archive, and prove that it can be restored from. Exits with 1 if it cannot."""
    with progress("reading the archive"):
        found = session.admin("POST", "/log/drill")
    verdict = "NOT RESTORABLE" if found["problems"] else "restorable from {floor} to {last}".format(**found)
    session.show(found, *found["problems"], f"{verdict}; read {size(found['read_bytes'])} in {found['runs']} runs")
    raise typer.Exit(1 if found["problems"] else 0)


@command(app, "log rehydrate photos --prefix 2026/")
def rehydrate(
    session: Session,
    bucket: Annotated[str, typer.Argument(help="A logged bucket.")],
    prefix: Annotated[str, typer.Option(help="Only the keys that begin with this.")] = "",
) -> None:
    """Take objects back from the archive into the hot tier of the node at the endpoint."""
    objects, size_bytes, after = 0, 0, None
    with progress(f"reading {bucket}"):
        while True:
            page = session.admin("POST", f"/buckets/{bucket}/rehydrate", prefix=prefix, after=after)
            objects, size_bytes = objects + page["objects"], size_bytes + page["size_bytes"]
            if (after := page["next_after"]) is None:
                break
    session.show({"objects": objects, "size_bytes": size_bytes}, f"{objects:,} objects; fetched {size(size_bytes)}")


@command(app, "log forget amberio-log")
def forget(session: Session, name: Annotated[str, typer.Argument(help="Its log.name.")]) -> None:
    """GIVE UP the buckets in a log that is no longer configured, so that keys and tenants are not kept for them."""
    session.show(session.admin("POST", "/log/forget", name=name), f"nothing is kept for the log {name} any more")


@command(app, "log reseed --conf config.yaml")
def reseed(config: Config, as_json: AsJson = False) -> None:
    """Let an empty log continue from the archive, after a loss or a move. WHAT WAS NOT SHIPPED IS GIVEN UP."""
    settings = load(config, os.environ)
    if settings.log.backend == "none":
        raise CommandError(f"{config}: log.backend is none; give the configuration of the nodes that had a log")
    with progress("reading the archive"):
        hwm, seq = asyncio.run(_reseed(settings))
    if as_json:
        print_json({"hwm": hwm, "seq": seq})
    else:
        print_for_people(f"the archive had the entries up to {hwm}; the log continues after {seq}")


async def _reseed(settings: Settings) -> tuple[int, int]:
    clock, random = RealClock(), RealRandom()
    async with AsyncExitStack() as closing:
        ordered = opening.open_log(settings, closing.enter_context(ExitStack()), clock)
        closing.push_async_callback(ordered.close)
        archive = await open_archive(settings.archive, True, clock, random, RealDisk())
        closing.push_async_callback(archive.close)
        cold = ColdTier(archive, settings.archive.key_prefix + settings.log.prefix, SharedTrace())
        return await recovery.reseed(ordered, cold, f"reseed.{random.token()[:8]}", clock.now_ms())
