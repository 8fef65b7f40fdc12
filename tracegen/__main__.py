"""The entry point of `tracegen` and `python -m tracegen`. tracegen/cli/main.py has the commands."""

from checker.progress import Progress


def main() -> None:
    """Run the command line."""
    with Progress("tracegen", "starting"):  # the first start after an installation compiles for seconds
        from tracegen.cli.main import app
    app(prog_name="tracegen")


if __name__ == "__main__":
    main()
