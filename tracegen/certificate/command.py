"""`tracegen s3`: tests which promises an S3 endpoint keeps, of those that applications rely on."""

import time
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Final
from xml.etree import ElementTree

import msgspec
import typer
from rich.table import Table

from checker.terminal import Terminal, echo, echo_json
from tracegen.certificate.calls import Endpoints
from tracegen.certificate.certify import certify
from tracegen.certificate.findings import Finding, fit
from tracegen.certificate.promises import PROFILES
from tracegen.errors import HarnessError
from tracegen.progress import Progress

SCHEMA: Final = 1
UNKNOWN_MAX: Final = 0.2
"""If more than this share of the requests is unanswered, there is no verdict."""


class Certificate(msgspec.Struct, frozen=True, kw_only=True):
    """The output of `--json`. `unmet`: the promises that each application needs and that were not seen to hold."""

    schema: int
    endpoints: tuple[str, ...]
    bucket: str
    requests: int
    unanswered: int
    seconds: float
    findings: tuple[Finding, ...]
    unmet: dict[str, tuple[str, ...]]


def s3_command(
    endpoint: Annotated[list[str], typer.Option(help="URL of the store; repeat it for other addresses of the same.")],
    bucket: Annotated[str, typer.Option(help="A bucket to write to; everything is deleted again.")],
    region: Annotated[str, typer.Option(help="For the signatures.")] = "us-east-1",
    clients: Annotated[int, typer.Option(min=2, max=200, help="Concurrent clients.")] = 16,
    operations: Annotated[int, typer.Option(min=200, help="About how many requests.")] = 6000,
    application: Annotated[
        str | None, typer.Option("--for", help=f"Fail only for what this needs: {', '.join(PROFILES)}.")
    ] = None,
    seed: Annotated[int, typer.Option(min=0, help="The seed of all random choices.")] = 1,
    junit: Annotated[Path | None, typer.Option(help="Write a JUnit file, too.")] = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object and nothing else.")] = False,
) -> None:
    """Find out whether an S3 endpoint keeps the promises that applications rely on.

    Many clients write, read, list and delete in one bucket at once, and race for conditional writes. Each promise is
    seen to hold, or broken by a few requests, which are printed as lines for the AWS CLI. Keys are taken from
    AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or wherever else AWS's tools look.

    \b
    Example: tracegen s3 --endpoint http://127.0.0.1:9000 --bucket test
             tracegen s3 --endpoint https://a --endpoint https://b --bucket test --for slatedb
    """
    began_s = time.monotonic()
    try:
        if application is not None and application not in PROFILES:
            raise HarnessError(f"--for is {application!r}; use one of {', '.join(PROFILES)}")
        endpoints = _endpoints(endpoint, bucket, region, clients)
        with Progress("s3") as progress:
            findings = certify(endpoints, clients, operations, seed, progress.notify)
        if endpoints.unknown > UNKNOWN_MAX * endpoints.calls:
            raise HarnessError(f"{endpoints.unknown} of {endpoints.calls} requests were not answered: no verdict")
    except HarnessError as error:
        echo(f"tracegen: {error}", err=True)
        raise typer.Exit(2) from None
    certificate = Certificate(
        schema=SCHEMA,
        endpoints=tuple(endpoint),
        bucket=bucket,
        requests=endpoints.calls,
        unanswered=endpoints.unknown,
        seconds=round(time.monotonic() - began_s, 1),
        findings=tuple(findings),
        unmet=fit(findings),
    )
    if junit is not None:
        junit.write_bytes(_junit(findings))
    if as_json:
        echo_json(certificate)
    else:
        _print(certificate)
    broken = any(each.verdict == "broken" for each in findings)
    raise typer.Exit(int(broken if application is None else bool(certificate.unmet[application])))


def _endpoints(urls: Sequence[str], bucket: str, region: str, clients: int) -> Endpoints:
    try:
        return Endpoints(urls, bucket, region, clients)
    except ValueError as error:
        raise HarnessError(f"--endpoint: {error}") from None


def _print(certificate: Certificate) -> None:
    console = Terminal(stderr=False, markup=False)
    table = Table(box=None, pad_edge=False)
    table.add_column("promise")
    table.add_column("verdict")
    table.add_column("seen", justify="right")
    for finding in certificate.findings:
        table.add_row(finding.promise, finding.verdict, f"{finding.observations:,}")
    console.print(table)
    for finding in certificate.findings:
        if finding.why:
            console.print(f"\n{finding.promise}: {finding.verdict}: {finding.why}\n  ({finding.says})")
            for call in finding.calls:
                console.print(f"  {call}")
    console.print()
    for name, unmet in certificate.unmet.items():
        console.print(f"{name:14} {'has what it needs' if not unmet else 'lacks ' + ', '.join(unmet)}")
    requests = (
        f"{certificate.requests:,} requests in {certificate.seconds:g} s, {certificate.unanswered} without an answer"
    )
    console.print(f"\n{requests}; nothing was left in {certificate.bucket}")


def _junit(findings: Sequence[Finding]) -> bytes:
    suite = ElementTree.Element("testsuite", name="tracegen s3", tests=str(len(findings)))
    for finding in findings:
        case = ElementTree.SubElement(suite, "testcase", classname="s3", name=finding.promise)
        if finding.verdict == "broken":
            ElementTree.SubElement(case, "failure", message=finding.why).text = "\n".join(finding.calls)
        elif finding.verdict != "held":
            ElementTree.SubElement(case, "skipped", message=f"{finding.verdict}: {finding.why}")
    return bytes(ElementTree.tostring(suite, encoding="utf-8", xml_declaration=True))
