"""Imports follow the layers in docs/internals/architecture.md, so that a newcomer can trust the folders."""

import ast
import re
from functools import cache
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]


@cache
def imported(file: Path) -> set[str]:
    """The modules that a file imports, anywhere in it."""
    modules: set[str] = set()
    for node in ast.walk(ast.parse(file.read_text(encoding="utf-8"))):
        if isinstance(node, ast.Import):
            modules |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom) and node.module is not None:
            modules.add(node.module)
    return modules


def sources(package: str) -> list[Path]:
    return [file for file in (ROOT / package).rglob("*.py") if "tests" not in file.parts]


def offenders(files: list[Path], forbidden: tuple[str, ...]) -> list[str]:
    return [
        f"{file.relative_to(ROOT)} imports {module}"
        for file in files
        for module in sorted(imported(file))
        if any(module == name or module.startswith(f"{name}.") for name in forbidden)
    ]


def test_the_checker_knows_neither_server_nor_harness() -> None:
    assert offenders(sources("checker"), ("impl", "tracegen")) == []


def test_only_simulator_and_crash_tests_run_the_servers_code() -> None:
    files = [file for file in sources("tracegen") if not {"sim", "targets"} & set(file.relative_to(ROOT).parts)]
    assert offenders(files, ("impl",)) == []


AMBERIO = ROOT / "tracegen/systems/amberio"
AMBERIOS_OWN = {
    "URLs": r"/_/api|/internal/v1|healthz|slots/resolve",
    "headers": r"(?i)x-amberio-|amberio-(generation|ship)",
    "slot hash": r"xxh3_64\w*\(.*%",
    "manifest": r"register\.toml[\"']",
}


@pytest.mark.parametrize("what", AMBERIOS_OWN)
def test_only_amberios_package_knows_its(what: str) -> None:
    files = [*sources("tracegen"), *sources("checker")]
    found = [file for file in files if re.search(AMBERIOS_OWN[what], file.read_text(encoding="utf-8"))]
    assert found, "the pattern is out of date"
    assert [file for file in found if AMBERIO not in file.parents] == []


def test_what_serves_any_system_does_not_import_amberios_package() -> None:
    shared = ("systems", "certificate", "nemesis", "disk", "archive", "backend")
    own = (AMBERIO, ROOT / "tracegen/systems/amberio/sim", ROOT / "tracegen/backends/choice.py")
    files = [file for name in shared for file in sources(f"tracegen/{name}") if not any(map(file.is_relative_to, own))]
    assert offenders(files, ("tracegen.systems.amberio",)) == []


def test_the_server_knows_neither_harness_nor_checker() -> None:
    assert offenders(sources("impl"), ("tracegen", "checker")) == []


def test_the_protocol_is_pure() -> None:
    effects = ("asyncio", "os", "time", "random", "secrets", "socket", "threading", "pathlib", "apsw", "structlog")
    assert offenders(sources("impl/protocol"), effects) == []
    above = (
        "impl.api",
        "impl.node",
        "impl.cluster",
        "impl.storage",
        "impl.trace",
        "impl.environment",
        "impl.config",
    )
    assert offenders(sources("impl/protocol"), above) == []


def runs_for_ever(function: ast.AST) -> bool:
    """Is there a loop in it that only an exception ends?"""
    return any(
        isinstance(loop, ast.While)
        and isinstance(loop.test, ast.Constant)
        and not any(isinstance(inner, ast.Return | ast.Break | ast.Raise) for inner in ast.walk(loop))
        for loop in ast.walk(function)
    )


def test_only_background_tasks_which_survive_errors_run_for_ever() -> None:
    endless = [
        f"{file.relative_to(ROOT)} {node.name}"
        for file in sources("impl")
        if "cluster" not in file.parts
        for node in ast.walk(ast.parse(file.read_text(encoding="utf-8")))
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and runs_for_ever(node)
    ]
    assert endless == ["impl/background.py _repeat"]


def test_access_control_knows_no_api_and_the_apis_do_not_know_each_other() -> None:
    assert offenders(sources("impl/access"), ("impl.api", "impl.node")) == []
    assert offenders([ROOT / "impl/api/native/api.py", ROOT / "impl/api/native/archive.py"], ("impl.api.s3",)) == []


def test_grpc_reaches_objects_only_through_the_route_of_s3() -> None:
    below = (
        "impl.node",
        "impl.storage",
        "impl.access",
        "impl.node.interface",
        "impl.api.s3.bucket",
        "impl.api.s3.object",
    )
    assert offenders(sources("impl/api/grpc"), below) == []


def test_administration_is_below_its_api_and_no_api_knows_the_commands() -> None:
    assert offenders(sources("impl/services/admin"), ("impl.api", "impl.node", "impl.cli")) == []
    assert offenders(sources("impl/api"), ("impl.cli",)) == []


def test_the_rules_of_buckets_are_pure() -> None:
    assert (
        offenders(sources("impl/services/rules"), ("asyncio", "time", "impl.environment", "impl.access", *RANKS[1:]))
        == []
    )


def test_s3_has_layers() -> None:
    """From the bottom: the wire format, operations on buckets, those on objects, and the table of all operations."""
    s3 = "impl.api.s3"
    above = [f"{s3}.{path.stem}" for path in (ROOT / "impl/api/s3").iterdir() if path.stem not in ("wire", "__init__")]
    assert offenders(sources("impl/api/s3/wire"), tuple(above)) == []
    table = tuple(f"{s3}.{name}" for name in ("operations", "rule_operations", "rows", "routing", "jobs", "api"))
    assert offenders(sources("impl/api/s3/bucket"), (*table, f"{s3}.object")) == []
    assert offenders(sources("impl/api/s3/object"), table) == []


def test_the_server_is_above_all_other_packages() -> None:
    others = [path.name for path in (ROOT / "impl").iterdir() if path.is_dir() and path.name not in ("server", "tests")]
    assert [offender for name in others for offender in offenders(sources(f"impl/{name}"), ("impl.server",))] == []


def test_every_metric_is_a_row_of_the_table() -> None:
    others = [file for file in sources("impl") if file != ROOT / "impl/metrics.py"]
    assert offenders(others, ("prometheus_client.metrics_core",)) == []


def test_volumes_know_only_their_store_and_their_protocols_do_not_know_each_other() -> None:
    rooms = [f"impl.{path.name}" for path in (ROOT / "impl").iterdir() if path.is_dir() and path.name != "services"]
    assert offenders(sources("impl/services/volumes"), (*rooms, "time", "random", "os")) == []
    protocols = {f"impl.api.block.{name}" for name in ("nbd", "iscsi", "nvme")}
    assert not any(offenders(sources(each.replace(".", "/")), tuple(protocols - {each})) for each in protocols)


def test_the_log_tier_knows_neither_cluster_nor_node() -> None:
    assert offenders(sources("impl/logtier"), ("impl.cluster", "impl.node", "impl.api", "time", "random")) == []


def test_storage_archive_and_cluster_do_not_know_each_other() -> None:
    siblings = ("impl.storage", "impl.archive", "impl.cluster")
    found = [offenders(sources(each.replace(".", "/")), tuple({*siblings} - {each})) for each in siblings]
    assert found == [[], [], []]


RANKS = ("impl.protocol", "impl.storage", "impl.cluster", "impl.node", "impl.api")


@pytest.mark.parametrize("lower", range(len(RANKS) - 1))
def test_imports_point_down_only(lower: int) -> None:
    files = sources(RANKS[lower].replace(".", "/"))
    assert offenders(files, RANKS[lower + 1 :]) == []
