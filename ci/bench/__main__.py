"""`python -m ci.bench [name...]` runs benchmarks one after the other; without a name, all of BENCHMARKS."""

import importlib
import sys

BENCHMARKS = (
    "checker",
    "histories",
    "certificate",
    "server",
    "engines",
    "lists",
    "memory",
    "iam",
    "catalog",
    "encryption",
    "erasure",
    "grpc_and_spans",
    "simulator",
    "guided",
    "shrinking",
    "healing",
    "archive",
    "healing_cost",
    "replacing",
    "growth",
    "tracing",
    "alternatives",
    "tombstones",
    "volumes",
    "log_tier",
)


def main(names: list[str]) -> int:
    unknown = [name for name in names if name not in BENCHMARKS]
    if unknown:
        print(f"bench: there is no {', '.join(unknown)}; there are: {', '.join(BENCHMARKS)}", file=sys.stderr)
        return 2
    for name in names or BENCHMARKS:
        print(f"\n{name}\n")
        importlib.import_module(f"ci.bench.{name}").main()
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
