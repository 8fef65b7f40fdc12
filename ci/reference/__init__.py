"""Reference pages and files that are generated from the tables in the code: `make reference` writes them all.

`GENERATED` names each file and the function that gives its text. A test compares them (`ci/tests/test_reference.py`).
"""

import json
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Final

from checker.specs.modelcheck.results import results_page
from checker.trace import manifest
from ci.reference import (
    admin,
    architecture,
    condition_keys,
    configuration,
    dashboards,
    errors,
    grafana,
    iam,
    metrics,
    s3,
    trace,
)

ROOT: Final = Path(__file__).resolve().parents[2]
GENERATED: Final[dict[str, Callable[[], str]]] = {
    "docs/reference/configuration.md": configuration.document,
    "docs/reference/configuration.schema.json": lambda: _schema_file(configuration.json_schema()),
    "docs/reference/manifest.schema.json": lambda: _schema_file(manifest.json_schema()),
    "docs/reference/admin-api.md": admin.document,
    "docs/reference/condition-keys.md": condition_keys.document,
    "docs/reference/errors.md": errors.document,
    "docs/reference/iam-actions.md": iam.document,
    "docs/reference/metrics.md": metrics.document,
    "docs/reference/s3.md": s3.document,
    architecture.PAGE: partial(architecture.document, ROOT),
    "spec/trace.schema.json": trace.schema,
    "spec/README.md": lambda: trace.with_events((ROOT / "spec/README.md").read_text(encoding="utf-8")),
    "spec/RESULTS.md": lambda: results_page(ROOT / "spec"),
    **{
        f"examples/deploy/monitoring/dashboards/{name}.json": partial(grafana.document, name, dashboard)
        for name, dashboard in dashboards.DASHBOARDS.items()
    },
}


def _schema_file(schema: Mapping[str, object]) -> str:
    dialect = {"$schema": "https://json-schema.org/draft/2020-12/schema"}
    return json.dumps({**dialect, **schema}, indent=1, ensure_ascii=False) + "\n"
