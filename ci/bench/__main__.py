"""`python -m ci.bench [name...]` runs the named benchmarks in turn, or all of `BENCHMARKS` if none is named."""

import pkgutil
import sys

BENCHMARKS = {
    "checker": "checking.checker:main",
    "plain_tlc": "checking.plain_tlc:main",
    "histories": "checking.histories:main",
    "conformance": "conformance:main",
    "server": "server:main",
    "workers": "workers:main",
    "engines": "engines:main",
    "lists": "scale.lists:main",
    "memory": "features:memory",
    "iam": "iam:main",
    "catalog": "catalog:main",
    "encryption": "features:encryption",
    "erasure": "erasure:main",
    "grpc_and_spans": "features:grpc_and_spans",
    "simulator": "simulator:main",
    "seed_checks": "seed_checks:main",
    "shrinking": "shrinking:main",
    "healing": "healing:main",
    "origin": "origin:main",
    "origin_cost": "origin:cost",
    "cache": "cache.peers:main",
    "cache_jobs": "cache.jobs:main",
    "cache_uplink": "cache.uplink:main",
    "cache_lists": "cache.lists:main",
    "eviction": "cache.eviction:main",
    "healing_cost": "healing:cost",
    "replacing": "replacing:main",
    "growth": "scale.growth:main",
    "nodes": "scale.nodes:main",
    "tracing": "features:tracing",
    "alternatives": "alternatives:main",
    "tombstones": "scale.tombstones:main",
    "versions": "scale.versions:main",
    "recovery": "scale.recovery:main",
    "volumes": "volumes:main",
    "log_append": "log_append:main",
    "log_tier": "log_tier:main",
}


def main(names: list[str]) -> int:
    unknown = [name for name in names if name not in BENCHMARKS]
    if unknown:
        print(f"bench: there is no {', '.join(unknown)}; there are: {', '.join(BENCHMARKS)}", file=sys.stderr)
        return 2
    for name in names or BENCHMARKS:
        print(f"\n{name}\n")
        pkgutil.resolve_name(f"ci.bench.{BENCHMARKS[name]}")()
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
