"""`make week`: play through a week of an operator's tasks and incidents in an hour, on a cluster under load.

    python -m integration.week [--minutes 60] [--only STEP,...] [--wheel FILE] [--previous FILE] [--out runs/week]

The steps are in story.py. The test needs root, Docker, loop devices and micromamba. The exit code is 0 if the test
passes, and 1 otherwise. The report, a transcript of all commands and the logs are left in the directory --out.
"""

import argparse
import shutil
import signal
import sys
import time
import traceback
from contextlib import ExitStack
from pathlib import Path

from integration.support.packages import ROOT, need
from integration.support.wheels import build_wheel, copy_of_revision, copy_of_tree
from integration.week.report import Report
from integration.week.story import STEPS
from integration.week.week import Week

PREVIOUS = "2ea47b6b"
"""The revision of the release before this one, 1.0.0."""


def run(minutes: float, only: list[str], home: Path, wheel: Path | None = None, previous: Path | None = None) -> Report:
    """Run the steps of the operator's week under `home`, until one raises an error, and return the report.

    Args:
        minutes: The intended total duration. The step `weekend` takes the time that the other steps leave.
        only: The optional steps to run, or an empty list for all. Mandatory steps always run.
        wheel: The release to test, or None to build it from this checkout.
        previous: The release to upgrade from, or None to build the revision `PREVIOUS`.
    """
    need("prometheus", "haproxy", "restic", "rclone", "mkfs.ext4=e2fsprogs")
    steps = {name: step for name, step in STEPS.items() if step.is_needed or name in only or not only}
    wheels = {"current": wheel or build_wheel(copy_of_tree(home / "current"))}
    if "upgrade" in steps:
        wheels["previous"] = previous or build_wheel(copy_of_revision(home / "previous", PREVIOUS))
    with ExitStack() as ending:
        week = Week(home, wheels, minutes, ending)
        report = Report(week)
        for name, step in steps.items():
            print(f"{time.strftime('%T')} {name}: {step.run.__doc__}", flush=True)
            try:
                with report.recording(name, step):
                    step.run(week)
            except Exception:
                report.failures.append(f"{name}: {traceback.format_exc()}")
                break
    for name in ("current", "previous", "cloud/data", "prometheus/series", "site/releases"):
        shutil.rmtree(home / name, ignore_errors=True)
    return report


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=60, help="how long the week takes, if its steps allow")
    parser.add_argument("--only", default="", help=f"some of: {', '.join(STEPS)}")
    parser.add_argument("--wheel", type=Path, help="the wheel to test; by default, one is built")
    parser.add_argument("--previous", type=Path, help=f"the wheel to upgrade from; by default, that of {PREVIOUS}")
    parser.add_argument("--out", type=Path, default=ROOT / "runs" / time.strftime("week-%Y%m%d-%H%M%S"))
    options = parser.parse_args()
    only = list(filter(None, options.only.split(",")))
    if unknown := set(only) - STEPS.keys():
        parser.error(f"there is no step {', '.join(unknown)}; choose from {', '.join(STEPS)}")
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, _interrupt)
    options.out.mkdir(parents=True)
    report = run(options.minutes, only, options.out.resolve(), options.wheel, options.previous)
    (options.out / "report.txt").write_text(str(report))
    print(f"\n{report}\nThe transcript and the logs are in {options.out}.")
    return int(bool(report.failures))


def _interrupt(*_: object) -> None:
    """Exit on a signal, and ignore further signals so that they cannot interrupt the cleanup."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    sys.exit("interrupted")


if __name__ == "__main__":
    sys.exit(main())
