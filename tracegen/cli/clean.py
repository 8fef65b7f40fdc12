"""`tracegen clean`: removes what runs in containers have left behind."""

from typing import Annotated

import typer

from checker.support.terminal import echo
from tracegen.backends.docker.engine import IMAGE, connect, engine_errors, left_by, remove, runs_there


def clean_command(
    everything: Annotated[bool, typer.Option("--all", help="Also remove runs that are still in progress.")] = False,
    images: Annotated[
        bool, typer.Option("--images", help="Also remove the images. The next run rebuilds them.")
    ] = False,
) -> None:
    """Remove containers, networks and volumes of earlier runs.

    A run normally cleans up after itself, however it ends. Leftovers are found by their labels.

    Example: tracegen clean
    """
    client = connect()
    for run, is_alive in runs_there(client).items():
        if is_alive and not everything:
            echo(f"run {run} is under way: left alone")
            continue
        found = left_by(client, run)
        remove(client, run)
        echo(
            f"run {run}: removed {len(found.containers)} containers, {len(found.networks)} networks, "
            f"{len(found.volumes)} volumes"
        )
    if images:
        with engine_errors():
            for image in client.images.list(filters={"label": IMAGE}):
                client.images.remove(str(image.id), force=True)
                echo(f"removed the image {', '.join(image.tags) or image.short_id}")
