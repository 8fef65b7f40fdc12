"""Reference pages and files that are generated from the tables in the code: `make reference` writes them all.

`GENERATED` names each file and the function that gives its text. A test compares them (`ci/tests/test_reference.py`).
"""

import json
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Final

from checker import manifest
from checker.results import results_page
from ci.reference import admin, condition_keys, configuration, dashboards, errors, grafana, iam, metrics, s3, trace

ROOT: Final = Path(__file__).resolve().parents[2]
GENERATED: Final[dict[str, Callable[[], str]]] = {
    "docs/configuration.md": configuration.document,
    "docs/configuration.schema.json": lambda: _schema_file(configuration.json_schema()),
    "docs/manifest.schema.json": lambda: _schema_file(manifest.json_schema()),
    "docs/admin-api.md": admin.document,
    "docs/condition-keys.md": condition_keys.document,
    "docs/errors.md": errors.document,
    "docs/iam-actions.md": iam.document,
    "docs/metrics.md": metrics.document,
    "docs/s3.md": s3.document,
    "spec/trace.schema.json": trace.schema,
    "spec/README.md": lambda: trace.with_events((ROOT / "spec/README.md").read_text(encoding="utf-8")),
    "spec/RESULTS.md": lambda: results_page(ROOT / "spec"),
    **{
        f"ci/monitoring/dashboards/{name}.json": partial(grafana.document, name, dashboard)
        for name, dashboard in dashboards.DASHBOARDS.items()
    },
}


def _schema_file(schema: Mapping[str, object]) -> str:
    dialect = {"$schema": "https://json-schema.org/draft/2020-12/schema"}
    return json.dumps({**dialect, **schema}, indent=1, ensure_ascii=False) + "\n"
