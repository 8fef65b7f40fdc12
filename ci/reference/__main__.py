"""`python -m ci.reference`: write all generated files, and name those that changed."""

from ci.reference import GENERATED, ROOT


def main() -> None:
    """Rewrite each generated file that is missing or out of date, and print its name."""
    for name, text in GENERATED.items():
        file, wanted = ROOT / name, text()
        if not file.exists() or file.read_text(encoding="utf-8") != wanted:
            file.write_text(wanted, encoding="utf-8")
            print(f"written: {name}")


if __name__ == "__main__":
    main()
