"""Builders of PromQL queries and of Grafana's dashboard JSON. `dashboards.py` defines the dashboards' contents."""

import json
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from impl.base.metrics import Counter, Family, Histogram

COLUMNS: Final = 24
PER_NODE: Final = "instance"
_SOURCE: Final = {"type": "prometheus", "uid": "${datasource}"}


class Panel(NamedTuple):
    """A panel of a Grafana dashboard.

    Attributes:
        unit: The id of a Grafana unit, such as "bytes" or "reqps".
        queries: The PromQL queries, keyed by their legends.
        type: "timeseries" for a graph, or "stat" for only the latest value.
    """

    title: str
    unit: str
    queries: Mapping[str, str]
    type: str = "timeseries"


class Dashboard(NamedTuple):
    """A Grafana dashboard. A viewer can choose among the Prometheus jobs that have the metric named `probe`."""

    title: str
    probe: str
    panels: Sequence[Panel]


def series(name: str, where: str = "") -> str:
    """Return a PromQL selector for a metric, limited to the job and instances chosen on the dashboard.

    `where` holds additional label matchers, such as `status="403"`.
    """
    return name + '{job="$job",instance=~"$instance"' + (f",{where}" if where else "") + "}"


def value(family: Family, by: str = "", where: str = "") -> str:
    """Return PromQL for the sum of a gauge, grouped by the labels `by` and filtered by the matchers `where`."""
    return f"sum by ({by}) ({series(family.name, where)})"


def rate(family: Counter | Histogram, by: str = "", where: str = "") -> str:
    """Return PromQL for the per-second rate of a counter, or of a histogram's observations.

    The rate is summed by the comma-separated labels `by`, over the series that the label matchers `where` select.
    """
    return _rate(family.name + ("_total" if isinstance(family, Counter) else "_count"), by, where)


def quantile(share: float, family: Histogram, by: str = "", where: str = "") -> str:
    """Return PromQL for a quantile of a histogram, such as the 99th percentile if `share` is 0.99.

    The result is grouped by the comma-separated labels `by`, over the series that the label matchers `where` select.
    """
    return f"histogram_quantile({share}, {_rate(f'{family.name}_bucket', f'le,{by}'.rstrip(','), where)})"


def _rate(name: str, by: str, where: str) -> str:
    return f"sum by ({by}) (rate({series(name, where)}[$__rate_interval]))"


def document(uid: str, dashboard: Dashboard) -> str:
    """Return the text of a dashboard's JSON file for Grafana, with each panel on one line."""
    variables = [
        {"name": "datasource", "label": "Data source", "type": "datasource", "query": "prometheus"},
        _variable("job", dashboard.probe),
        _variable("instance", 'up{job="$job"}')
        | {"multi": True, "includeAll": True, "allValue": ".*", "current": {"text": "All", "value": "$__all"}},
    ]
    head = {
        "uid": f"amberio-{uid}",
        "title": f"Amberio: {dashboard.title}",
        "description": "Written by `make reference`.",
        "tags": ["amberio"],
        "schemaVersion": 39,
        "refresh": "30s",
        "graphTooltip": 1,
        "time": {"from": "now-1h", "to": "now"},
        "links": [{"type": "dashboards", "tags": ["amberio"], "keepTime": True}],
        "templating": {"list": variables},
    }
    positions = zip(dashboard.panels, _positions(dashboard.panels), strict=True)
    panels = ",\n  ".join(json.dumps(_panel(number, *placed)) for number, placed in enumerate(positions, start=1))
    fields = "".join(f' "{name}": {json.dumps(field)},\n' for name, field in head.items())
    return f'{{\n{fields} "panels": [\n  {panels}\n ]\n}}\n'


def _variable(label: str, of: str) -> dict[str, object]:
    query = f"label_values({of}, {label})"
    return {"name": label, "type": "query", "datasource": _SOURCE, "query": query, "refresh": 2, "sort": 1}


def _positions(panels: Sequence[Panel]) -> list[dict[str, int]]:
    """Return each panel's position on Grafana's grid, in rows of up to four stats or three graphs."""
    positions: list[dict[str, int]] = []
    x = y = 0
    for panel in panels:
        width, height = (6, 4) if panel.type == "stat" else (8, 8)
        if positions and (x + width > COLUMNS or height != positions[-1]["h"]):
            x, y = 0, y + positions[-1]["h"]
        positions.append({"x": x, "y": y, "w": width, "h": height})
        x += width
    return positions


def _panel(number: int, panel: Panel, place: dict[str, int]) -> dict[str, object]:
    is_stat = panel.type == "stat"
    targets = [
        {"refId": chr(ord("A") + at), "expr": query, "legendFormat": legend, "instant": is_stat, "range": not is_stat}
        for at, (legend, query) in enumerate(panel.queries.items())
    ]
    color = {"mode": "fixed", "fixedColor": "text"} if is_stat else {"mode": "palette-classic"}
    return {
        "id": number,
        "title": panel.title,
        "type": panel.type,
        "gridPos": place,
        "datasource": _SOURCE,
        "fieldConfig": {"defaults": {"unit": panel.unit, "color": color}, "overrides": []},
        "targets": targets,
    }
