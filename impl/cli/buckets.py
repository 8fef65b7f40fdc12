"""`amberio buckets`: manages buckets and their quotas, and previews their lifecycle rules."""

from collections.abc import Mapping
from typing import Annotated

import typer

from impl.api.admin.endpoints import PREFIX
from impl.base.units import size
from impl.cli.declarations import command, group, parse_size
from impl.cli.output import moment, table
from impl.cli.session import Session
from impl.host.progress import progress

Name = Annotated[str, typer.Argument(help="The bucket's name.")]

app = group("Buckets, their usage and their quotas.")


@command(app, "buckets list")
def list_buckets(session: Session) -> None:
    """Show the buckets of all accounts."""
    found = [bucket for page in session.pages(f"{PREFIX}/buckets") for bucket in page["items"]]
    rows = [
        (of["bucket"], of["owner"] or None, moment(of["created_ms"]), of["versioning"] or None, _quota(of["quota"]))
        for of in found
    ]
    session.show(found, table(("bucket", "owner", "created", "versioning", "quota"), rows))


@command(app, "buckets create photos")
def create(session: Session, bucket: Name) -> None:
    """Create a bucket in your account."""
    session.client("s3").create_bucket(Bucket=bucket)
    session.show({"bucket": bucket}, f"created {bucket}")


@command(app, "buckets delete photos")
def delete(session: Session, bucket: Name) -> None:
    """Delete an empty bucket."""
    session.client("s3").delete_bucket(Bucket=bucket)
    session.show({"bucket": bucket}, f"deleted {bucket}")


@command(app, "buckets usage", "buckets usage photos")
def usage(
    session: Session,
    buckets: Annotated[
        list[str] | None,
        typer.Argument(metavar="BUCKET", help="The buckets to measure. Default: all that you can see."),
    ] = None,
) -> None:
    """Count objects and bytes, before replication. The size includes old versions and unfinished uploads."""
    found, rows = {}, []
    for name in buckets or [each["Name"] for each in session.client("s3").list_buckets()["Buckets"]]:
        with progress(f"measuring {name}"):
            found[name] = session.admin("GET", f"/buckets/{name}/usage", fresh=True)
        used = found[name]["usage"]
        cells: tuple[object, ...]
        if (cached_bytes := found[name].get("cached_bytes")) is None:
            cells = used["objects"], used["versions"], size(used["size_bytes"]), size(used["upload_bytes"])
        else:
            cells = None, None, f"{size(cached_bytes)} cached", None
        rows.append((name, *cells, _quota(found[name]["quota"])))
    session.show(found, table(("bucket", "objects", "versions", "size", "in uploads", "quota"), rows))


@command(app, "buckets quota photos --size 500G --objects 1000000", "buckets quota photos --none")
def quota(
    session: Session,
    bucket: Name,
    bytes_max: Annotated[
        int | None,
        typer.Option("--size", parser=parse_size, metavar="SIZE", help="Limit the bucket to this size, such as 500G."),
    ] = None,
    objects: Annotated[
        int | None,
        typer.Option(min=0, metavar="N", help="Limit the bucket to this many objects. Each version counts as one."),
    ] = None,
    none: Annotated[bool, typer.Option("--none", help="Remove the quota.")] = False,
) -> None:
    """Replace a bucket's quota. Writes beyond it are refused; nothing is deleted."""
    if none != (bytes_max is None and objects is None):
        raise typer.BadParameter("give --size, --objects or both; or else --none")
    response = session.admin("PUT", f"/buckets/{bucket}/quota", bytes_max=bytes_max, objects_max=objects)
    session.show(response, f"quota of {bucket}: {_quota(response)}")


def _quota(quota: Mapping[str, int | None]) -> str:
    limits = [size(most)] if (most := quota["bytes_max"]) is not None else []
    limits += [f"{most:,} objects"] if (most := quota["objects_max"]) is not None else []
    return ", ".join(limits) or "none"


@command(app, "buckets lifecycle photos", "buckets lifecycle photos --in-days 30 --disabled")
def lifecycle(
    session: Session,
    bucket: Annotated[str, typer.Argument(help="The bucket's name.")],
    in_days: Annotated[int, typer.Option(min=0, metavar="N", help="Show what is due this many days from now.")] = 0,
    disabled: Annotated[bool, typer.Option("--disabled", help="Count rules that are disabled, too.")] = False,
    limit: Annotated[int, typer.Option(min=1, metavar="N", help="Show at most this many lifecycle actions.")] = 1000,
) -> None:
    """Show what lifecycle rules would delete or move, and why. Nothing is changed."""
    steps, after = [], None
    with progress(f"reading {bucket}"):
        while True:
            page = session.admin("GET", f"/buckets/{bucket}/lifecycle", in_days=in_days, disabled=disabled, after=after)
            steps += page["steps"]
            if (after := page["next_after"]) is None or len(steps) > limit:
                break
    shown, has_more = steps[:limit], len(steps) > limit
    fields = ("key", "version", "action", "rule", "why")
    rows = [(*(step[name] for name in fields), moment(step["due_ms"]), step["held_by"] or None) for step in shown]
    summary = f"{len(shown)} due" + ("; there are more, raise --limit to see them" if has_more else "")
    session.show({"steps": shown, "has_more": has_more}, table((*fields, "due", "held by"), rows), summary)
