"""The entry point of `checker` and `python -m checker`. checker/cli/main.py has the commands."""

import sys
import traceback


def main() -> None:
    """Run the command line. If the commands cannot be imported, exit with 2, because Python's 1 means "refused"."""
    try:
        from checker.cli.main import main as run
    except (Exception, SystemExit) as error:
        try:
            from checker.errors import missing_dependency

            advice = missing_dependency(error)
        except Exception:  # its cause is in the traceback, too
            advice = ""
        sys.stderr.write(f"checker: {advice}\n" if advice else traceback.format_exc())
        sys.exit(2)
    run()


if __name__ == "__main__":
    main()
