"""`amberio lifecycle`: what a bucket's lifecycle rules would do."""

from typing import Annotated

import typer

from impl.cli.declaring import command, group
from impl.cli.output import moment, table
from impl.cli.session import Session
from impl.host.progress import progress

app = group("Lifecycle rules. Set them with any S3 client.")


@command(app, "lifecycle explain photos", "lifecycle explain photos --in-days 30 --disabled")
def explain(
    session: Session,
    bucket: str,
    in_days: Annotated[int, typer.Option(min=0, help="Show what is due this many days from now.")] = 0,
    disabled: Annotated[bool, typer.Option("--disabled", help="Count rules that are disabled, too.")] = False,
    limit: Annotated[int, typer.Option(min=1, help="Stop after this many steps.")] = 1000,
) -> None:
    """Show what the rules would delete or move, and why. Nothing is changed."""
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
