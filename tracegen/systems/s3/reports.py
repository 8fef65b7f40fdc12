"""A certificate as text, HTML, JUnit and JSON."""

from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Final
from xml.etree import ElementTree

import msgspec
from jinja2 import ChoiceLoader, Environment, PackageLoader, StrictUndefined

from checker.terminal import printable
from tracegen.systems.s3.verdict import Certificate, Finding, Fit

HTML_FILE: Final = "certificate.html"


def write_reports(certificate: Certificate, directory: Path) -> None:
    """Write certificate.json, certificate.html and certificate.xml, which is JUnit."""
    (directory / "certificate.json").write_bytes(msgspec.json.format(msgspec.json.encode(certificate)) + b"\n")
    (directory / HTML_FILE).write_text(_html(certificate), encoding="utf-8")
    (directory / "certificate.xml").write_bytes(as_junit(certificate))


def as_text(certificate: Certificate) -> str:
    """The witnesses first, so that the table is what stays on the screen."""
    lines: list[str] = []
    for name, finding in certificate.broken.items():
        lines += [f"{name} is broken: {finding.reason}", *(f"  {line}" for line in _script(finding)), ""]
    width = max(map(len, certificate.promises))
    lines += [f"{name:{width}}  {_result(finding)}" for name, finding in certificate.promises.items()]
    lines += ["", *(f"{name:{width}}  {_fit(fit)}" for name, fit in certificate.profiles.items()), ""]
    return "\n".join((*lines, *_summary(certificate), f"Report: {Path(certificate.run) / HTML_FILE}"))


def as_junit(certificate: Certificate) -> bytes:
    """One test case for each promise. One that is neither held nor broken is skipped."""
    suite = ElementTree.Element("testsuite", name="tracegen s3", time=str(certificate.seconds))
    for name, finding in certificate.promises.items():
        case = ElementTree.SubElement(suite, "testcase", classname="s3", name=name)
        if finding.verdict == "broken":
            failure = ElementTree.SubElement(case, "failure", message=printable(finding.reason))
            failure.text = printable("\n".join(_script(finding)))
        elif finding.verdict != "held":
            ElementTree.SubElement(case, "skipped", message=printable(_result(finding)))
    for attribute, tag in (("tests", "testcase"), ("failures", "failure"), ("skipped", "skipped")):
        suite.set(attribute, str(len(list(suite.iter(tag)))))
    return bytes(ElementTree.tostring(suite, encoding="utf-8", xml_declaration=True))


def _html(certificate: Certificate) -> str:
    loader = ChoiceLoader([PackageLoader("tracegen", "certificate"), PackageLoader("checker", "report")])
    environment = Environment(loader=loader, autoescape=True, undefined=StrictUndefined, trim_blocks=True)
    page = environment.get_template("certificate.html.j2")
    return page.render(certificate=certificate, summary=_summary(certificate), result=_result, fit=_fit, script=_script)


def _script(finding: Finding) -> Iterator[str]:
    for each in finding.witness:
        interval = f"{each.invoke_us / 1e6:.4f} to {each.return_us / 1e6:.4f} s"
        yield f"# {each.client}, {interval}: {each.request} -> {each.reply}"
        yield each.curl


def _result(finding: Finding) -> str:
    observations = f"{finding.observations:,} observation{'s' * (finding.observations != 1)}"
    if finding.verdict == "broken":
        return f"BROKEN in {finding.violations:,} of {observations}"
    return f"held in {observations}" if finding.verdict == "held" else f"{finding.verdict}: {finding.reason}"


def _fit(fit: Fit) -> str:
    if fit.lacks:
        return f"UNSAFE: lacks {', '.join(fit.lacks)}"
    return f"unknown: could not observe {', '.join(fit.unobserved)}" if fit.unobserved else "safe, as far as observed"


def _summary(certificate: Certificate) -> Iterator[str]:
    sent = f"{certificate.requests:,} requests by {certificate.clients} clients in {certificate.seconds:g} s"
    yield f"{sent}; {certificate.unanswered:,} had no definite reply."
    if certificate.faults:
        yield f"Faults: {', '.join(f'{name} ({count})' for name, count in Counter(certificate.faults).items())}."
    if replay := certificate.replay:
        counts = f"{replay.accepted:,} accepted, {replay.refused:,} refused, {replay.skipped:,} skipped"
        yield f"Histories that TLC replayed against S3.tla: {counts}."
        yield from (f"{line}." for line in replay.tlc.lines())
        if replay.unexplained:
            yield f"Of those refused, {len(replay.unexplained)} break no promise, such as {replay.unexplained[0]}."
    if left := certificate.left_behind:
        yield f"The clean-up could not delete {len(left):,} items, such as {left[0]}; delete them by hand."
    else:
        yield "Nothing was left behind."
