"""The traces of a site are still checked after that site was lost, or restored from a backup."""

from pathlib import Path

import pytest

from tracegen.core.run_paths import RunPaths
from tracegen.search.seeds import run_case
from tracegen.systems.amberio.deployment.checking import check_parts
from tracegen.systems.amberio.deployment.traces import earlier_parts
from tracegen.systems.amberio.scenario import ClusterShape
from tracegen.systems.amberio.targets.case import Case
from tracegen.systems.amberio.targets.incidents import run
from tracegen.systems.amberio.targets.incidents.site import Incident, IncidentSite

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


@pytest.mark.gate
def test_each_part_of_a_run_is_kept_and_checked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run, "INCIDENTS", {"parts": Incident(lose_and_restore, ClusterShape(1, 1, 1, slots=1))})
    result = run_case(Case(1, "incidents", "parts"), tmp_path, keep=True)
    assert result.found == ()
    parts = [*earlier_parts(last := RunPaths(Path(result.kept))), last]
    texts = ["".join(file.read_text() for file in part.traces.iterdir()) for part in parts]
    written = [[path for path in PATHS if f'"path":"{path}"' in text] for text in texts]
    assert written == [["lost"], ["saved", "undone"], ["saved", "later"]]

    (first,) = parts[0].traces.iterdir()
    first.write_text(texts[0].replace('"generation":1', '"generation":2'))
    assert check_parts(last)[0].status == "refused"
