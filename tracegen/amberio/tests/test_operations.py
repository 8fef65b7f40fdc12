"""Listed operations: all errors in a bad list are reported, and a good one is executed in order and on time."""

import tomllib
from pathlib import Path

import pytest

from checker.systems.amberio.operations import read_operations
from tracegen.amberio.cluster.checking import check_run
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.scenarios.operations import COPIES, KINDS_OF, LISTS, OF_VERSIONS, REPLAYS
from tracegen.amberio.scenarios.scenario import AmberioScenario
from tracegen.amberio.targets.simulator import simulate
from tracegen.core.errors import ScenarioError
from tracegen.core.run_paths import RunPaths

pytestmark = pytest.mark.gate

BEGIN = 'name = "story"\ndescription = "Somebody writes, somebody reads."\nduration_s = 2.0\n'


def parsed(operations: str, more: str = "") -> AmberioScenario:
    return scenarios.parse(tomllib.loads(f"{BEGIN}operations = [\n{operations}\n]\n{more}"), Path("x.toml"))


@pytest.mark.parametrize(
    ("operation", "expected"),
    [
        ('{ client = "a", node = "n4", kind = "get", key = "k" }', "operations[0].node is 'n4'; use one of n1, n2, n3"),
        ('{ client = "a", node = "n1", kind = "got", key = "k" }', "operations[0].kind is 'got'; use one of put, get"),
        ('{ client = "a", node = "n1", kind = "get" }', "operations[0].key is missing"),
        ('{ client = "a b", node = "n1", kind = "get", key = "k" }', "operations[0].client is 'a b'; use a name"),
        (
            '{ client = "a", node = "n1", kind = "get", key = "k", size_bytes = 3 }',
            "operations[0].size_bytes does nothing for get",
        ),
        (
            '{ client = "a", node = "n1", kind = "put_replay", key = "k", again = 1 }',
            "operations[0].again is 1; no put before it is a's of that number",
        ),
        (
            '{ client = "a", node = "n1", kind = "get_range", key = "k", span = [5, 2] }',
            "operations[0].span is [5, 2]; use two whole numbers",
        ),
        (
            '{ client = "a", node = "n1", kind = "put", key = "k", then = ["n9"] }',
            "operations[0].then is ['n9']; use a list of at most 10 of n1, n2, n3",
        ),
        ('{ at_s = 2.5, client = "a", node = "n1", kind = "list" }', "operations[0].at_s is 2.5; use a number from 0"),
    ],
)
def test_an_error_in_a_listed_operation_names_the_key_the_value_and_the_remedy(operation: str, expected: str) -> None:
    with pytest.raises(ScenarioError) as error:
        parsed(operation)
    assert str(error.value).startswith(f"x.toml: {expected}")
    assert len(str(error.value).splitlines()) == 1


def test_listed_operations_and_a_random_workload_exclude_each_other() -> None:
    with pytest.raises(ScenarioError, match=r"workload\.keys does nothing with \[\[operations\]\]"):
        parsed('{ client = "a", node = "n1", kind = "list" }', "[workload]\nkeys = 3\ndeadline_s = 1.0\n")


@pytest.mark.deep
def test_listed_operations_run_in_order_at_their_times_and_nodes(tmp_path: Path) -> None:
    story = parsed(
        """
        { at_s = 0.1, client = "a", node = "n1", kind = "put_if_absent", key = "k", size_bytes = 10 },
        { at_s = 0.2, client = "b", node = "n2", kind = "get", key = "k" },
        { at_s = 0.2, client = "a", node = "n3", kind = "put_replay", key = "k", again = 1 },
        { at_s = 0.3, client = "b", node = "n3", kind = "delete_if_match", key = "k" },
        { at_s = 0.4, client = "b", node = "n1", kind = "list", page = 1 },
        """
    )
    run_paths = RunPaths(tmp_path / "run")
    report = simulate(story, 1, run_paths)
    assert report.adequate
    assert check_run(run_paths)[0].anomalies == []
    history = read_operations(run_paths.history)
    written = [
        (each.client, each.op, each.kind, each.node, each.condition, each.generation, each.status)
        for each in sorted(history, key=lambda operation: (operation.invoke_us, operation.client))
        if not each.client.startswith("final-")
    ]
    assert written == [
        ("a", 1, "put", "n1", "absent", 1, 201),
        ("a", 2, "put", "n3", "absent", 1, 200),
        ("b", 1, "get", "n2", "none", 1, 200),
        ("b", 2, "delete", "n3", "etag_is", 2, 200),
        ("b", 3, "list", "n1", "none", None, 200),
    ]
    starts = [(each.invoke_us - report.load_from_us) / 1e6 for each in history if each.client in ("a", "b")]
    assert sorted(round(start_s, 3) for start_s in starts) == [0.1, 0.2, 0.2, 0.3, 0.4]


@pytest.mark.deep
@pytest.mark.parametrize(("api", "kind"), [(api, kind) for api, kinds in KINDS_OF.items() for kind in kinds])
def test_every_kind_of_operation_can_be_listed_and_passes_on_a_correct_cluster(
    api: str, kind: str, tmp_path: Path
) -> None:
    again = ", again = 1" if kind in REPLAYS else ""
    key = "" if kind in LISTS else ', key = "k"'
    source = ', source = "k"' if kind in COPIES else ""
    of = ', made_by = "a/1"' if kind in OF_VERSIONS else ""
    speaks = f'[workload]\napi = "{api}"\n' + ('versioning = "enabled"\n' if api == "s3" else "")
    story = parsed(
        f"""
        {{ at_s = 0.1, client = "a", node = "n1", kind = "put", key = "k", size_bytes = 10 }},
        {{ at_s = 0.2, client = "a", node = "n2", kind = "{kind}"{key}{again}{source}{of} }},
        {{ at_s = 0.3, client = "a", node = "n3", kind = "get", key = "k" }},
        """,
        speaks,
    )
    run_paths = RunPaths(tmp_path / "run")
    report = simulate(story, 1, run_paths)
    assert report.operations["unknown"] == 0
    assert check_run(run_paths)[0].anomalies == []


@pytest.mark.deep
def test_operations_on_versions_are_recorded_as_the_api_reports_them(tmp_path: Path) -> None:
    story = parsed(
        """
        { at_s = 0.1, client = "a", node = "n1", kind = "put", key = "k", size_bytes = 10 },
        { at_s = 0.2, client = "a", node = "n1", kind = "tag", key = "k" },
        { at_s = 0.3, client = "b", node = "n2", kind = "multipart_if_match", key = "k", size_bytes = 10 },
        { at_s = 0.4, client = "b", node = "n2", kind = "copy", key = "c", source = "k" },
        { at_s = 0.5, client = "a", node = "n1", kind = "delete", key = "k" },
        { at_s = 0.6, client = "a", node = "n3", kind = "get", key = "k" },
        { at_s = 0.7, client = "a", node = "n3", kind = "get_version", key = "k", made_by = "b/1" },
        { at_s = 0.8, client = "b", node = "n3", kind = "delete_version", key = "k", made_by = "a/1" },
        { at_s = 0.9, client = "b", node = "n1", kind = "get_version", key = "k", made_by = "a/1" },
        { at_s = 1.0, client = "b", node = "n1", kind = "list", page = 1 },
        { at_s = 1.1, client = "b", node = "n1", kind = "list_versions", page = 1 },
        """,
        '[workload]\napi = "s3"\nversioning = "enabled"\n',
    )
    run_paths = RunPaths(tmp_path / "run")
    simulate(story, 1, run_paths)
    assert check_run(run_paths)[0].anomalies == []
    history = read_operations(run_paths.history)
    written = [
        (each.client, each.kind, each.of_version, each.generation, each.version, each.deleted, each.status)
        for each in sorted(history, key=lambda operation: operation.invoke_us)
        if each.client in ("a", "b")
    ]
    assert written == [
        ("a", "put", None, 2, 2, False, 200),  # the first key was written before versioning was enabled
        ("a", "tag", None, 3, 2, None, 200),
        ("b", "put", None, 4, 4, False, 200),
        ("b", "copy", None, 1, 1, False, 200),
        ("a", "mark", None, 5, 5, True, 204),
        ("a", "get", None, 5, 5, True, 404),
        ("a", "get", 4, 5, 4, False, 200),
        ("b", "delete", 2, 6, 2, None, 204),
        ("b", "get", 2, 6, None, True, 404),
        ("b", "list", None, None, None, None, 200),
        ("b", "list_versions", None, None, None, None, 200),
    ]
    listed = next(each.listed for each in history if each.client == "b" and each.kind == "list")
    versions = next(each.versions for each in history if each.client == "b" and each.kind == "list_versions")
    assert [path for path, _ in listed or ()] == ["story/c"]
    assert [(each.path, each.version, each.is_latest, each.deleted) for each in versions or ()] == [
        ("story/c", 1, True, False),
        ("story/k", 5, True, True),
        ("story/k", 4, False, False),
        ("story/k", 0, False, False),
    ]


@pytest.mark.deep
@pytest.mark.parametrize(("between", "generation"), [(17, 1), (25, None)])
def test_a_late_retry_returns_the_first_result_or_has_an_unknown_outcome(
    between: int, generation: int | None, tmp_path: Path
) -> None:
    """Every fifth put of b is refused, as it reuses the id of another one."""
    put = '{{ at_s = {}, client = "{}", node = "n1", kind = "put", key = "k", size_bytes = 10 }},'
    puts = [put.format(0.1, "a"), *(put.format(0.2 + number / 50, "b") for number in range(between))]
    late = '{ at_s = 1.0, client = "a", node = "n2", kind = "put_replay_late", key = "k", again = 1 }'
    run_paths = RunPaths(tmp_path / "run")
    simulate(parsed("\n".join([*puts, late])), 1, run_paths)
    assert check_run(run_paths)[0].anomalies == []
    history = read_operations(run_paths.history)
    first, again = (each for each in history if each.client == "a")
    assert (again.generation, again.sha256) == (generation, first.sha256)
    assert (again.write_id == first.write_id) == (generation == 1)


@pytest.mark.deep
def test_multipart_uploads_old_versions_and_repeated_bodies_are_recorded(tmp_path: Path) -> None:
    story = parsed(
        """
        { at_s = 0.1, client = "a", node = "n1", kind = "multipart", key = "k", size_bytes = 100, parts = 3 },
        { at_s = 0.2, client = "a", node = "n1", kind = "put", key = "k", size_bytes = 10 },
        { at_s = 0.3, client = "a", node = "n2", kind = "tag_version", key = "k", made_by = "a/1" },
        { at_s = 0.4, client = "a", node = "n2", kind = "copy_version", key = "c", source = "k", made_by = "a/1" },
        { at_s = 0.5, client = "a", node = "n3", kind = "put", key = "d", size_bytes = 100, like = "a/1" },
        { at_s = 0.6, client = "b", node = "n3", kind = "get", key = "c" },
        { at_s = 0.7, client = "b", node = "n3", kind = "get", key = "d" },
        """,
        '[workload]\napi = "s3"\nversioning = "enabled"\n',
    )
    run_paths = RunPaths(tmp_path / "run")
    simulate(story, 1, run_paths)
    assert check_run(run_paths)[0].anomalies == []
    history = read_operations(run_paths.history)
    upload, _, tag, copied, repeated = (each for each in history if each.client == "a")
    assert (upload.parts, (upload.etag or "")[-2:], tag.of_version, copied.source_version) == (3, "-3", 2, 2)
    reads = {each.sha256 for each in history if each.client == "b"}
    assert reads == {upload.sha256} == {repeated.sha256}
