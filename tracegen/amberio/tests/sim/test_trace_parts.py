"""The traces of a site are still checked after that site or a spare's disk was lost, or a backup was restored."""

import asyncio
from pathlib import Path

import pytest

from checker.run.run_file import earlier_parts
from tracegen.amberio.cluster.checking import check_run
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case
from tracegen.amberio.targets.incidents import run
from tracegen.amberio.targets.incidents.site import Incident, IncidentSite
from tracegen.core.run_paths import RunPaths

PATHS = ("lost", "saved", "undone", "later", "unchecked")


async def lose_and_restore(site: IncidentSite) -> None:
    await site.put("lost")
    await site.deployment.lose_site()
    await site.operator.start("n1")
    await site.put("saved")
    await site.operator.back_up()
    await site.put("undone")
    await site.operator.restore("n1")
    await site.put("later")
    site.deployment.corrupt_rows("n1", "later")
    await site.put("later", "unchecked")
    site.bodies |= {"lost": None, "undone": None}


@pytest.mark.deep
def test_each_part_of_a_run_is_kept_and_checked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run, "INCIDENTS", {"parts": Incident(lose_and_restore, ClusterShape(1, 1, 1, slots=1))})
    result = run_case(Case(1, "incidents", "parts"), tmp_path, keep=True)
    assert result.found == ()
    parts = [*map(RunPaths, earlier_parts(Path(result.kept))), last := RunPaths(Path(result.kept))]
    texts = ["".join(file.read_text() for file in part.traces.iterdir()) for part in parts]
    written = [[path for path in PATHS if f'"path":"{path}"' in text] for text in texts]
    assert written == [["lost"], ["saved", "undone"], ["saved", "later"]]

    (first,) = parts[0].traces.iterdir()
    first.write_text(texts[0].replace('"generation":1', '"generation":2'))
    assert check_run(last)[0].status == "refused"


async def add_a_spare_that_lost_its_disk(site: IncidentSite) -> None:
    await site.put("a")
    await site.operator.stop("n4")
    await site.deployment.lose_disk("n4")
    await asyncio.gather(site.cluster.start_node("n4"), site.membership.follow("replace n3 n4; finalize"))


@pytest.mark.deep
def test_a_spare_that_lost_its_disk_begins_a_new_trace(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    incident = Incident(add_a_spare_that_lost_its_disk, ClusterShape(nodes=4, spares=1, slots=1))
    monkeypatch.setattr(run, "INCIDENTS", {"spare": incident})
    result = run_case(Case(1, "incidents", "spare"), tmp_path, keep=True)
    assert result.found == ()
    assert {file.name for file in Path(result.kept).glob("traces/n4.*")} == {"n4.1.ndjson", "n4.2.ndjson"}
