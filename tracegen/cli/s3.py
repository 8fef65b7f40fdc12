"""`tracegen s3`: tests the consistency guarantees of any S3 store."""

import math
import re
from collections.abc import Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Final
from urllib.parse import urlsplit

import botocore.session
import typer
from botocore.credentials import Credentials
from botocore.exceptions import BotoCoreError, ClientError

from checker.cli.options import Verbose
from checker.errors import CannotCheck
from checker.report import as_junit
from checker.tla import tlc
from tracegen.cli.options import AsJson, Files, Overlap, Runs, parse_faults, parse_options
from tracegen.cli.run import checked_run, exit_with
from tracegen.core.errors import HarnessError
from tracegen.core.redaction import redacted
from tracegen.core.run_paths import new_run
from tracegen.core.scenario import Rotation
from tracegen.systems.loading import default_scenario, load
from tracegen.systems.s3.conformance import Conformance, Limit, S3Endpoint
from tracegen.systems.s3.session import S3Target
from tracegen.systems.s3.verdict import PROFILES
from tracegen.systems.s3.wire import DEFAULT_REGION

RUNS: Final = Path("runs/s3")
REQUESTS_MAX: Final = 1_000_000
DEFAULT_LIMIT: Final = Limit(requests=20_000, seconds=30.0)
FAULT_S: Final = Rotation.for_s
_NAME: Final = re.compile(r"\w[\w.-]*", re.ASCII)


def s3_command(
    endpoint: Annotated[
        list[str] | None,
        typer.Option(metavar="URL", help="Test the store at this URL. Give one URL for each of its nodes."),
    ] = None,
    bucket: Annotated[
        str | None,
        typer.Option(metavar="NAME", help="Write the test objects to this bucket.", show_default="a temporary one"),
    ] = None,
    keys: Annotated[
        str | None,
        typer.Option(
            metavar="ACCESS:SECRET",
            help="Sign requests with this access key and secret key.",
            show_default="those of AWS's tools",
        ),
    ] = None,
    region: Annotated[str, typer.Option(metavar="NAME", help="Sign requests for this region.")] = DEFAULT_REGION,
    clients: Annotated[
        int, typer.Option(min=2, max=200, metavar="N", help="Run this many clients at the same time.")
    ] = 16,
    seconds: Annotated[
        float | None,
        typer.Option(
            "--seconds",
            min=1,
            max=3600,
            metavar="SECONDS",
            help="Stop sending requests after this time.",
            show_default=f"{DEFAULT_LIMIT.seconds:g}",
        ),
    ] = None,
    operations: Annotated[
        int | None,
        typer.Option(
            min=200,
            max=REQUESTS_MAX,
            metavar="N",
            help="Stop after this many requests.",
            show_default=f"{DEFAULT_LIMIT.requests}",
        ),
    ] = None,
    application: Annotated[
        str | None,
        typer.Option(
            "--for",
            metavar="APPLICATION",
            help=f"Require only the promises that this application needs: {', '.join(PROFILES)}.",
        ),
    ] = None,
    system: Annotated[
        str | None, typer.Option("--break", metavar="SYSTEM", help="Start this plug-in, and test it under faults.")
    ] = None,
    faults: Annotated[
        str | None,
        typer.Option(
            metavar="FAULT,...",
            help="Inject these faults into the system of --break.",
            show_default="those that the plug-in declares",
        ),
    ] = None,
    overlap: Overlap = Rotation.overlap,
    files: Files = "",
    options: Annotated[
        list[str] | None, typer.Option("--set", metavar="NAME=VALUE", help="Set an option of the plug-in of --break.")
    ] = None,
    with_tlc: Annotated[bool, typer.Option("--tlc/--no-tlc", help="Have TLC replay the history, too.")] = True,
    seed: Annotated[int, typer.Option(min=0, metavar="N", help="Draw the requests and the faults with this seed.")] = 1,
    runs: Runs = RUNS,
    junit: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Also write the JUnit report to this file.")
    ] = None,
    as_json: AsJson = False,
    is_verbose: Verbose = False,
) -> None:
    """Test the consistency guarantees of an S3 endpoint.

    Concurrent clients write, read, list and race, and delete all they wrote. Each promise is seen to hold, or is
    broken by a few requests, which are shown as curl lines. The run's directory gets the history and the reports.
    If only one of --seconds and --operations is given, the other does not apply.

    Example: tracegen s3 --endpoint http://127.0.0.1:9000
             tracegen s3 --endpoint https://a --endpoint https://b --bucket test --for slatedb
             tracegen s3 --break amberio --faults kill,partition
    """
    if application is not None and application not in PROFILES:
        raise HarnessError(f"--for is {application!r}; use one of {', '.join(PROFILES)}")
    if bool(endpoint) == bool(system) or (endpoint and (faults or options or files or overlap > 1)):
        raise HarnessError(
            "give either --endpoint URL, or --break SYSTEM with its --faults, --overlap, --files and --set"
        )
    limit = Limit(operations or REQUESTS_MAX, seconds or math.inf) if operations or seconds else DEFAULT_LIMIT
    try:
        target, tool = parse_target(endpoint or (), bucket, region, keys), tlc.locate() if with_tlc else None
        loaded = load(system, parse_options(options)) if system else S3Endpoint(target.urls)
        fault_s = FAULT_S if system else 0.0
        scenario = default_scenario(loaded, parse_faults(faults), 0.0, fault_s, files, overlap, workload="s3")
        if system and not (scenario.rotation and scenario.rotation.faults):
            raise HarnessError(f"{loaded.name} has no fault to inject; name some with --faults")
        run_paths = new_run(runs, loaded.name if system else "-".join(_NAME.findall(urlsplit(target.urls[0]).netloc)))
        with closing(Conformance(loaded, target, clients, limit, seed, tool, application)) as test:
            verdict = checked_run(loaded, replace(scenario, seed=seed), run_paths, suite=test.suite)
        if junit is not None:
            junit.write_bytes(as_junit(verdict))
    except (HarnessError, CannotCheck, OSError, BotoCoreError, ClientError) as error:
        raise HarnessError(redacted(str(error), {})) from None
    exit_with(verdict, as_json, is_verbose)


def parse_target(urls: Sequence[str], bucket: str | None, region: str, keys: str | None) -> S3Target:
    """Return the store that --endpoint, --bucket, --region and --keys name. Raises HarnessError if one is invalid."""
    for option, name in (("--bucket", bucket), ("--region", region)):
        if name is not None and not _NAME.fullmatch(name):
            raise HarnessError(f"{option} is {name!r}; use a name of letters, digits, dots and hyphens")
    origins = tuple(map(_origin, urls))
    if keys is None:
        return S3Target(origins, bucket, region, botocore.session.Session().get_credentials() if urls else None)
    access, _, secret = keys.rpartition(":")
    if not access or not secret or not keys.isprintable():
        raise HarnessError("--keys must be the access key, a colon, and the secret key")
    return S3Target(origins, bucket, region, Credentials(access, secret))


def _origin(url: str) -> str:
    """Return an endpoint's URL as `scheme://host[:port]`. Raises HarnessError if it is not of that form."""
    try:
        parts = urlsplit(url)
        has_host = bool((parts.hostname or "").encode("idna")) and parts.port != 0 and "@" not in parts.netloc
        if has_host and parts.scheme in ("http", "https") and not parts.path.strip("/") and not parts.query:
            return f"{parts.scheme}://{parts.netloc}"
    except ValueError:
        pass
    raise HarnessError(f"--endpoint is {url!r}; use http://HOST:PORT or https://HOST, and --bucket for the bucket")
