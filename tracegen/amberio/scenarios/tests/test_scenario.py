"""Scenario files: those that come with the harness are valid, and all errors in a bad file are reported at once."""

import tomllib
from pathlib import Path

import pytest

from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.scenarios.scenario import AmberioScenario
from tracegen.amberio.search.mutants import on_real_nodes
from tracegen.core.errors import ScenarioError
from tracegen.faults.registry import FOR_PLUGINS, NEMESES, OF_RELEASES

BEGIN = 'name = "x"\ndescription = "something"\nduration_s = 8.0\n'


def parsed(text: str) -> AmberioScenario:
    return scenarios.parse(tomllib.loads(BEGIN + text), Path("x.toml"))


def faults_of(text: str) -> list[str]:
    with pytest.raises(ScenarioError) as error:
        parsed(text)
    return [line.removeprefix("x.toml: ") for line in str(error.value).splitlines()]


@pytest.mark.deep
@pytest.mark.parametrize("name", scenarios.names())
def test_a_scenario_that_comes_with_the_harness_has_the_name_of_its_file_and_loads_long_enough(name: str) -> None:
    found = scenarios.find(name)
    assert found.path.stem == found.name
    assert 3.0 <= found.duration_s <= (60.0 if found.group == "simulated" else 30.0)
    assert all(fault.ends_s <= found.duration_s for fault in found.faults)


@pytest.mark.deep
def test_the_scenarios_together_use_every_nemesis_but_those_for_plugins_and_releases() -> None:
    used = {fault.nemesis for name in scenarios.names() for fault in scenarios.find(name).faults}
    assert used == set(NEMESES) - {*FOR_PLUGINS, *OF_RELEASES}


def test_every_scenario_that_a_mutant_names_for_real_nodes_exists() -> None:
    assert set(on_real_nodes().values()) <= set(scenarios.names())


def test_omitted_settings_get_defaults() -> None:
    found = parsed("")
    assert found.cluster.node_ids == ("n1", "n2", "n3")
    assert (found.cluster.factor, found.cluster.min_write_replicas) == (3, 2)
    assert found.workload.mix["get"] > 0
    assert found.faults == ()


def test_every_fault_of_a_bad_file_is_listed_at_once() -> None:
    lines = faults_of(
        """
        colour = "red"
        [cluster]
        nodes = 3
        factor = 5
        [workload]
        think_ms = "fast"
        clients_per_nod = 3
        mix = { putt = 1, get = 1 }
        [[faults]]
        nemesis = "earthquake"
        [[faults]]
        nemesis = "kill"
        target = "n7"
        delay_ms = 5
        """
    )
    for expected in (
        "cluster.factor is 5; there are 3 nodes: use 1 to 3",
        "workload.think_ms is 'fast'; use a number from 0 to 60000",
        "workload.clients_per_nod is not a key here; did you mean clients_per_node?",
        "workload.mix.putt is not a key here; did you mean put?",
        "faults[0].nemesis is 'earthquake'; use one of",
        "faults[1].target is 'n7'; use one of",
        "faults[1].delay_ms does nothing for kill; leave it out; it is for delay",
        "colour is not a key here",
    ):
        assert any(line.startswith(expected) for line in lines), (expected, lines)
    assert len(lines) == 8


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('[[faults]]\nnemesis = "kill"\nat_s = 7.5\nfor_s = 1.0', "faults[0].at_s is 7.5; it may last until 8.5 s"),
        ('[[faults]]\nnemesis = "pause"\ntarget = "all"', "faults[0].target is 'all'; only partition, delay"),
        (
            '[[faults]]\nnemesis = "kill"\ntimes = 2\nevery_s = 0.5',
            "faults[0].every_s is 0.5; injections would overlap",
        ),
        ("[workload]\nmix = { put = 0 }", "workload.mix has no weight above 0"),
        ("[[workload.sizes]]\nmin_bytes = 9\nmax_bytes = 3", "workload.sizes[0].max_bytes is 3; min_bytes is 9"),
        ("[workload]\nkeys = 3\nhot_keys = 4", "workload.hot_keys is 4; there are 3 keys"),
        ("[cluster]\nnodes = true", "cluster.nodes is True; use a whole number"),
        ("[[cluster]]\nnodes = 3", "cluster is [{'nodes': 3}]; use a table"),
    ],
)
def test_an_error_names_the_key_the_value_and_the_remedy(text: str, expected: str) -> None:
    (line,) = faults_of(text)
    assert line.startswith(expected)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('[workload]\nversioning = "enabled"', "workload.versioning does nothing for native; leave it out"),
        ('[workload]\napi = "s4"', "workload.api is 's4'; use one of native, s3"),
        (
            '[workload]\napi = "s3"\nversioning = "on"',
            "workload.versioning is 'on'; use one of off, enabled, suspended",
        ),
        ("[workload]\nmix = { tag = 1, get = 1 }", "workload.mix.tag is not a key here"),
        (
            '[workload]\napi = "s3"\nmix = { put_if_generation = 1, get = 1 }',
            "workload.mix.put_if_generation is not a key",
        ),
        (
            'prefix = "No Bucket/"\n[workload]\napi = "s3"',
            "prefix makes 'No Bucket' the bucket; use 3 to 63 lower-case",
        ),
    ],
)
def test_a_workload_setting_that_the_api_does_not_support_is_an_error(text: str, expected: str) -> None:
    (line,) = [line for line in faults_of(f'prefix = "a-bucket/"\n{text}' if "prefix" not in text else text)]
    assert line.startswith(expected)


ORIGIN = 'kind = "s3"\nmode = "write_back"\n'


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('[origin]\nkind = "tape"', "origin.kind is 'tape'; use one of none, s3, directory"),
        ('[origin]\nkind = "s3"', "origin.mode is missing; use one of none, write_through, write_back"),
        ('[origin]\nkind = "s3"\nmode = "none"', "origin.mode is 'none'; nothing would go to the origin"),
        (
            '[origin]\nmode = "write_back"',
            'origin.mode does nothing without an origin; leave it out, or use kind = "s3"',
        ),
        (
            f"[origin]\n{ORIGIN}evict_above = 3",
            "origin.evict_above is not a key here; did you mean evict_above_bytes?",
        ),
        (
            f'[origin]\n{ORIGIN}rules = [{{ prefix = "other/", mode = "none" }}]',
            "origin.rules[0].prefix is 'other/'; no key has this prefix: they all begin with 'x/'",
        ),
        (f"[origin]\n{ORIGIN}settings = {{ mode = 1 }}", "origin.settings.mode has a key of its own; set mode in"),
        (f"[origin]\n{ORIGIN}settings = {{ s3 = 1 }}", "origin.settings.s3 is set by the harness; leave it out"),
        (
            f"[origin]\n{ORIGIN}settings = {{ a = [] }}",
            "origin.settings.a is []; use a string, a number, or true or false",
        ),
        (
            '[[faults]]\nnemesis = "origin_down"',
            "faults[0].nemesis is origin_down; it breaks the connection to an S3 origin",
        ),
        (
            '[origin]\nkind = "directory"\nmode = "write_back"\n[[faults]]\nnemesis = "origin_late"',
            "faults[0].nemesis is origin_late; it breaks the connection to an S3 origin",
        ),
        (
            f'[origin]\n{ORIGIN}request_lifetime_s = 1\n[[faults]]\nnemesis = "origin_late"',
            "faults[0].late_s is 2; origin.request_lifetime_s is 1, and the origin refuses what is older: use less",
        ),
        (
            f'[origin]\n{ORIGIN}[[faults]]\nnemesis = "origin_down"\nshare = 0.1',
            "faults[0].share does nothing for origin_down; leave it out; it is for origin_throttle",
        ),
    ],
)
def test_an_error_in_the_origin_names_the_key_the_value_and_the_remedy(text: str, expected: str) -> None:
    (line,) = faults_of(text)
    assert line.startswith(expected)


def test_the_longest_matching_rule_decides_and_nodes_are_configured_with_all_rules() -> None:
    rules = 'rules = [{ prefix = "x/k", mode = "none" }, { prefix = "x/k00", mode = "write_through" }]'
    origin = parsed(f"[origin]\n{ORIGIN}{rules}\nevict_above_bytes = 9\nsettings = {{ takeover_s = 1.5 }}").origin
    assert [origin.mode_of(path) for path in ("x/other", "x/k1", "x/k001")] == ["write_back", "none", "write_through"]
    assert origin.node_config({"s3": {}}) == {
        "archive_type": "s3",
        "mode": "write_back",
        "key_prefix": "cluster/",
        "s3": {},
        "rules": [{"prefix": "x/k", "mode": "none"}, {"prefix": "x/k00", "mode": "write_through"}],
        "evict": True,
        "request_lifetime_s": 5.0,
        "quarantine_retry_s": 2.0,
        "takeover_s": 1.5,
    }


def test_a_name_that_no_scenario_has_is_answered_with_those_that_exist() -> None:
    with pytest.raises(ScenarioError, match=r"no scenario is called 'kil-one'; there are: .*kill-one"):
        scenarios.find("kil-one")


def test_a_file_that_is_not_toml_is_reported(tmp_path: Path) -> None:
    file = tmp_path / "mine.toml"
    file.write_text("name = ")
    with pytest.raises(ScenarioError, match=r"mine\.toml: is not TOML"):
        scenarios.find(str(file))
    with pytest.raises(ScenarioError, match="no such file"):
        scenarios.find(str(tmp_path / "other.toml"))
