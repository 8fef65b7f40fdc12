"""`tracegen s3`: its options, and their validation."""

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Final, NoReturn
from urllib.parse import urlsplit

import botocore.session
import typer
from botocore.credentials import Credentials
from botocore.exceptions import BotoCoreError, ClientError

from checker.errors import CannotCheck
from checker.history import read_history
from checker.progress import Progress
from checker.report import as_junit, echo_verdict, write_reports
from checker.terminal import echo, echo_json
from checker.tla import tlc
from tracegen.core.errors import HarnessError
from tracegen.core.interruption import run_interruptibly
from tracegen.core.redaction import redacted
from tracegen.core.run_paths import new_run
from tracegen.systems.command import parse_options
from tracegen.systems.loading import load
from tracegen.systems.s3.breaking import certify_under_faults
from tracegen.systems.s3.certify import Settings, certify
from tracegen.systems.s3.profiles import PROFILES
from tracegen.systems.s3.session import Target
from tracegen.systems.s3.wire import DEFAULT_REGION

RUNS: Final = Path("runs/s3")
_NAME: Final = re.compile(r"\w[\w.-]*", re.ASCII)


def s3_command(
    endpoint: Annotated[list[str] | None, typer.Option(help="The store's URL; repeat it for its other nodes.")] = None,
    bucket: Annotated[str | None, typer.Option(help="A bucket to write to.", show_default="a temporary one")] = None,
    keys: Annotated[
        str | None, typer.Option(metavar="ACCESS:SECRET", help="Credentials.", show_default="those of AWS's tools")
    ] = None,
    region: Annotated[str, typer.Option(help="The region to sign for.")] = DEFAULT_REGION,
    clients: Annotated[int, typer.Option(min=2, max=200, help="Concurrent clients.")] = 16,
    operations: Annotated[int, typer.Option(min=200, max=1_000_000, help="Requests to send, at least.")] = 20_000,
    application: Annotated[
        str | None, typer.Option("--for", help=f"Fail only for what this needs: {', '.join(PROFILES)}.")
    ] = None,
    system: Annotated[
        str | None, typer.Option("--break", metavar="SYSTEM", help="Start this plug-in, and test it under faults.")
    ] = None,
    faults: Annotated[
        str | None, typer.Option(help="With --break: faults, with commas.", show_default="those it declares")
    ] = None,
    options: Annotated[
        list[str] | None, typer.Option("--set", metavar="NAME=VALUE", help="With --break: an option of the plug-in.")
    ] = None,
    with_tlc: Annotated[bool, typer.Option("--tlc/--no-tlc", help="Have TLC replay the history, too.")] = True,
    seed: Annotated[int, typer.Option(min=0, help="Decides the choices of clients and faults.")] = 1,
    runs: Annotated[Path, typer.Option(help="Where the run's directory is created.")] = RUNS,
    junit: Annotated[Path | None, typer.Option(help="Write the JUnit report here, too.")] = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print the verdict as JSON and nothing else.")] = False,
) -> None:
    """Find out whether an S3 endpoint keeps the promises that applications rely on.

    Concurrent clients write, read, list and race, and delete all they wrote. Each promise is seen to hold, or is
    broken by a few requests, which are shown as curl lines. The run's directory gets the history and the reports.

    \b
    Example: tracegen s3 --endpoint http://127.0.0.1:9000
             tracegen s3 --endpoint https://a --endpoint https://b --bucket test --for slatedb
             tracegen s3 --break amberio --faults kill,partition
    """
    try:
        if application is not None and application not in PROFILES:
            raise HarnessError(f"--for is {application!r}; use one of {', '.join(PROFILES)}")
        if bool(endpoint) == bool(system) or (endpoint and (faults or options)):
            raise HarnessError("give either --endpoint URL, or --break SYSTEM with its --faults and --set")
        target = _target(endpoint or (), bucket, region, keys)
        settings = Settings(clients, operations, seed, tlc.locate() if with_tlc else None, application)
        runs.mkdir(parents=True, exist_ok=True)
        with Progress("s3") as progress:
            if system:
                loaded, kinds = load(system, parse_options(options or [])), faults.split(",") if faults else None
                run_paths = new_run(runs, loaded.name)
                run = certify_under_faults(loaded, kinds, target, settings, run_paths, progress.notify)
            else:
                run_paths = new_run(runs, "-".join(_NAME.findall(urlsplit(target.urls[0]).netloc)))
                run = certify(target, settings, run_paths, progress.notify)
            verdict = run_interruptibly(run)
        write_reports(verdict, run_paths.root)
        if junit is not None:
            junit.write_bytes(as_junit(verdict))
    except (HarnessError, CannotCheck, OSError, BotoCoreError, ClientError) as error:
        _fail(error)
    if as_json:
        echo_json(verdict)
    else:
        echo_verdict(verdict, read_history(run_paths.root))
        echo(f"report: {run_paths.html}")
    raise typer.Exit(verdict.exit_code)


def _fail(error: BaseException) -> NoReturn:
    for line in (str(error), *getattr(error, "__notes__", ())):
        echo(f"tracegen: {redacted(line, {})}", err=True)
    raise typer.Exit(2) from None


def _target(urls: Sequence[str], bucket: str | None, region: str, keys: str | None) -> Target:
    for option, name in (("--bucket", bucket), ("--region", region)):
        if name is not None and not _NAME.fullmatch(name):
            raise HarnessError(f"{option} is {name!r}; use a name of letters, digits, dots and hyphens")
    origins = tuple(map(_origin, urls))
    if keys is None:
        return Target(origins, bucket, region, botocore.session.Session().get_credentials() if urls else None)
    access, _, secret = keys.rpartition(":")
    if not access or not secret or not keys.isprintable():
        raise HarnessError("--keys must be the access key, a colon, and the secret key")
    return Target(origins, bucket, region, Credentials(access, secret))


def _origin(url: str) -> str:
    try:
        parts = urlsplit(url)
        has_host = bool((parts.hostname or "").encode("idna")) and parts.port != 0 and "@" not in parts.netloc
        if has_host and parts.scheme in ("http", "https") and not parts.path.strip("/") and not parts.query:
            return f"{parts.scheme}://{parts.netloc}"
    except ValueError:
        pass
    raise HarnessError(f"--endpoint is {url!r}; use http://HOST:PORT or https://HOST, and --bucket for the bucket")
