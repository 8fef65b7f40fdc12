"""`tracegen app`: finds the bugs of an application that keeps its state in S3."""

import math
import re
import secrets
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated, Final

import typer
from botocore.exceptions import BotoCoreError, ClientError

from checker.cli.options import KnownFile, Verbose
from checker.errors import CannotCheck, unexpected
from checker.support.progress import Notify, Progress
from checker.verdict import Verdict
from checker.verdict.known import KnownFinding, read_known
from tracegen.cli.options import CORES, AsJson, Runs, parse_faults, parse_options
from tracegen.cli.run import exit_with
from tracegen.cli.s3 import parse_target
from tracegen.core.calling import run_interruptibly
from tracegen.core.errors import HarnessError
from tracegen.core.redaction import redacted, with_environment
from tracegen.core.run_paths import new_run
from tracegen.faults.s3 import FAULTS
from tracegen.systems.application.clients import open_application
from tracegen.systems.application.planning import Selection, Shard
from tracegen.systems.application.run import run_application
from tracegen.systems.application.schedule import parse_schedule
from tracegen.systems.application.search import SearchSettings
from tracegen.systems.loading import load
from tracegen.systems.s3.conformance import S3Endpoint
from tracegen.systems.s3.wire import DEFAULT_REGION

RUNS: Final = Path("runs/app")
LOCAL_STORE: Final = "amberio_store"
"""The plug-in that provides the S3 store if the user names no endpoint."""
JOBS: Final = min(2 * CORES, 16)
SEED_MAX: Final = 999_999_999


def app_command(
    description: Annotated[
        Path,
        typer.Argument(help="The application's description: a .py or .toml file, or a folder with app.py or app.toml."),
    ],
    options: Annotated[
        list[str] | None,
        typer.Option(
            "--set", metavar="NAME=VALUE", help="Set an option of the description, or a dependency's version."
        ),
    ] = None,
    minutes: Annotated[
        float,
        typer.Option("--minutes", min=0, max=1440, metavar="MINUTES", help="Search this long after the first pass."),
    ] = SearchSettings.minutes,
    max_minutes: Annotated[
        float | None,
        typer.Option(min=0, metavar="MINUTES", help="Stop searching after this time, even within the first pass."),
    ] = None,
    schedules: Annotated[
        int | None,
        typer.Option(min=1, metavar="N", help="Stop searching after this many schedules, even within the first pass."),
    ] = None,
    seed: Annotated[
        int | None,
        typer.Option(
            min=0,
            max=SEED_MAX,
            metavar="N",
            help="Order the schedules after the first pass by this seed.",
            show_default="a random one",
        ),
    ] = None,
    shard: Annotated[
        str | None, typer.Option(metavar="K/N", help="Try only the Kth of N disjoint parts of the schedules.")
    ] = None,
    known: KnownFile = None,
    faults: Annotated[
        str | None,
        typer.Option(metavar="FAULT,...", help=f"Inject only some of these faults: {', '.join(FAULTS)}."),
    ] = None,
    pairs: Annotated[bool, typer.Option(help="Try pairs of faults after the single ones.")] = True,
    keep_going: Annotated[bool, typer.Option("--keep-going", help="Continue after the first finding.")] = False,
    replay: Annotated[
        str | None, typer.Option(metavar="SCHEDULE", help="Try only this schedule, as a finding prints it.")
    ] = None,
    jobs: Annotated[
        int,
        typer.Option(
            min=1,
            max=256,
            metavar="N",
            help="Run this many schedules at once, besides those that only wait.",
            show_default="two for each core",
        ),
    ] = JOBS,
    python: Annotated[
        str | None,
        typer.Option(metavar="FILE", help="Run the description with this Python, and install no dependencies."),
    ] = None,
    endpoint: Annotated[
        str | None,
        typer.Option(metavar="URL", help="Use temporary buckets of this store.", show_default="a local Amberio node"),
    ] = None,
    keys: Annotated[
        str | None,
        typer.Option(
            metavar="ACCESS:SECRET",
            help="Sign requests to --endpoint with this access key and secret key.",
            show_default="those of AWS's tools",
        ),
    ] = None,
    region: Annotated[str, typer.Option(metavar="NAME", help="Sign requests for this region.")] = DEFAULT_REGION,
    runs: Runs = RUNS,
    as_json: AsJson = False,
    is_verbose: Verbose = False,
) -> None:
    """Find the bugs of an application that keeps its state in S3.

    The application runs against a bucket that tries each fault that S3 may cause at each request, with and without a
    rival client. A finding has the shortest schedule, the requests that matter, and a command that replays it.

    The search begins with a first pass over the likeliest faults. If a limit cuts that pass short, there is no verdict.

    Example: tracegen app examples/apps/toy --minutes 0
             tracegen app examples/apps/deltalake --keep-going --minutes 10
             tracegen app app.toml --endpoint http://127.0.0.1:9000
    """
    with Progress(description.stem) as progress:
        verdict = run_interruptibly(
            check_application(
                description,
                options=parse_options(options),
                minutes=minutes,
                max_minutes=max_minutes,
                schedules=schedules,
                seed=secrets.randbelow(SEED_MAX) if seed is None else seed,
                shard=shard,
                known=known,
                faults=faults,
                pairs=pairs,
                keep_going=keep_going,
                replay=replay,
                jobs=jobs,
                python=python,
                endpoint=endpoint,
                keys=keys,
                region=region,
                runs=runs,
                notify=progress.notify,
            )
        )
    exit_with(verdict, as_json, is_verbose)


async def check_application(
    description: Path,
    *,
    options: Mapping[str, str] | None = None,
    minutes: float = SearchSettings.minutes,
    max_minutes: float | None = None,
    schedules: int | None = None,
    seed: int = Selection.seed,
    shard: str | None = None,
    known: Path | str | None = None,
    faults: Sequence[str] | str | None = None,
    pairs: bool = True,
    keep_going: bool = False,
    replay: str | None = None,
    jobs: int = JOBS,
    python: str | None = None,
    endpoint: str | None = None,
    keys: str | None = None,
    region: str = DEFAULT_REGION,
    runs: Path = RUNS,
    notify: Notify = lambda _: None,
) -> Verdict:
    """Test an application, and return the verdict. The arguments are the options of `tracegen app`.

    Raises:
        HarnessError: An argument or the description is wrong, or the application does not work without faults.
    """
    faults = parse_faults(faults) if isinstance(faults, str) else faults
    options, faults = options or {}, tuple(FAULTS) if faults is None else faults
    if not faults or not FAULTS.keys() >= set(faults):
        raise HarnessError(f"--faults is {','.join(faults)!r}; use some of {', '.join(FAULTS)}")
    other_region = None if region == DEFAULT_REGION else region
    if (keys or other_region) and not endpoint:
        raise HarnessError("--keys and --region are for another store; name that store with --endpoint")
    schedule = None if replay is None else parse_schedule(replay)
    selection = Selection(faults, pairs, seed, Shard() if shard is None else _parse_shard(shard))
    given = [("--set", redacted(f"{name}={value}", options)) for name, value in options.items()]
    others = [("--python", python or ""), ("--endpoint", endpoint or ""), ("--region", other_region or "")]
    command = ["tracegen", "app", str(description), *(word for pair in given + others if pair[1] for word in pair)]
    hidden = {**options, "--keys secret": (keys or "").rpartition(":")[2]}
    try:
        settings = SearchSettings(
            selection,
            minutes=minutes,
            minutes_max=math.inf if max_minutes is None else max_minutes,
            schedules_max=schedules or math.inf,
            jobs=jobs,
            keeps_going=keep_going,
            known=_read_known(known),
            replay=schedule,
        )
        target = parse_target([endpoint] if endpoint else [], None, region, keys)
        store = S3Endpoint(target.urls) if endpoint else load(LOCAL_STORE)
        async with open_application(description, options, python, notify) as application:
            hidden |= application.description.settings
            run_paths = new_run(runs, application.description.name)
            return await run_application(application, settings, store, target, run_paths, command, notify)
    except Exception as error:
        is_expected = isinstance(error, HarnessError | CannotCheck | OSError | BotoCoreError | ClientError)
        raise HarnessError(
            redacted(str(error) if is_expected else unexpected(error), with_environment(hidden))
        ) from None


def _parse_shard(text: str) -> Shard:
    found = re.fullmatch(r"(\d{1,6})/(\d{1,6})", text)
    if not found or not 1 <= int(found[1]) <= int(found[2]):
        raise HarnessError(f"--shard is {text!r}; use K/N with K from 1 to N, such as 2/4")
    return Shard(int(found[1]), int(found[2]))


def _read_known(file: Path | str | None) -> tuple[KnownFinding, ...]:
    entries = read_known(Path(file) if file else None)
    if unknown := {name for each in entries for name in each.fault_kinds} - FAULTS.keys():
        raise HarnessError(f"{file} names the fault {min(unknown)!r}; use one of {', '.join(FAULTS)}")
    return entries
