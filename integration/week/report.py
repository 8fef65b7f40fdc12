"""The report of `make week`, which records each step's results and decides whether the test has passed."""

import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager

from integration.week.monitoring import SPEEDUP
from integration.week.resources import resources, thirds
from integration.week.story import WeekStep
from integration.week.week import Alert, Week


class Report:
    """The results of `make week`, which has passed if `failures` is empty. `str()` renders them as Markdown."""

    def __init__(self, week: Week) -> None:
        self.failures: list[str] = []
        self._week = week
        self._steps: list[Sequence[object]] = []
        self._clients: list[Sequence[object]] = []
        self._resources: list[Sequence[object]] = []

    @contextmanager
    def recording(self, name: str, step: WeekStep) -> Iterator[None]:
        """Record the duration, operations, errors and alerts of the step that runs in the `with` block.

        Data anomalies, and client errors that the step does not allow, are added to `failures`. So are alerts and
        growing resource use in a steady step.
        """
        week, began_s = self._week, time.time()
        operations, errors, alerts = self._operations(), self._errors(), len(week.alerts)
        try:
            yield
            if step.is_steady:
                self._check_steady_phase(began_s)
        finally:
            errors, raised = self._errors() - errors, week.alerts[alerts:]
            others = sorted({*week.prometheus.fired(began_s)} - {each.name for each in raised})
            counted = ", ".join(f"{count} {kind}" for kind, count in errors.items())
            figures = (f"{time.time() - began_s:.0f}", self._operations() - operations)
            self._steps.append((name, *figures, counted, "; ".join(map(_described, raised)), ", ".join(others)))
            self._clients = [(each.name, each.operations, each.errors.total()) for each in week.clients]
            if errors and not step.may_fail_requests:
                self.failures.append(f"{name}: clients saw errors: {counted}")
            for client in week.clients:
                while client.anomalies:
                    self.failures.append(f"{name}: {client.name}: {client.anomalies.pop(0)}")

    def _check_steady_phase(self, began_s: float) -> None:
        """Check the steady phase that began at `began_s`, and add any problems to `failures`.

        Each node's resource use must have levelled off, and no alert may have fired after the phase's first third.
        """
        prometheus = self._week.prometheus
        if fired := prometheus.fired(began_s + (time.time() - began_s) / 3):
            self.failures.append(f"alerts fired without an incident: {', '.join(fired)}")
        for resource in resources(time.time() - began_s):
            history = prometheus.history(resource.query, began_s)
            for node in self._week.nodes:
                samples = history[node]
                is_level = resource.levels_off(samples)
                figures = (f"{figure:.1f}" for figure in (*thirds(samples), max(samples), resource.allowance))
                self._resources.append((resource.name, node, *figures, "yes" if is_level else "NO"))
                if not is_level:
                    self.failures.append(f"{node} does not level off: {resource.name}")

    def __str__(self) -> str:
        steps = (
            "step",
            "seconds",
            "operations",
            "clients' errors",
            "alert: seconds to fire, and then to clear",
            "other alerts",
        )
        usage = ("weekend, medians", "node", "first third", "second", "last", "peak", "may grow by", "levels off")
        paragraphs = (
            _table(steps, self._steps),
            _table(("client", "operations or rounds", "errors"), self._clients),
            _table(usage, self._resources) if self._resources else "Resources were not measured.",
            f"The durations of the alert rules were divided by {SPEEDUP}.",
            *(f"FAILED {each}" for each in self.failures),
            "The week has FAILED." if self.failures else "The week has passed. Nothing acknowledged was lost.",
        )
        return "\n\n".join(paragraphs) + "\n"

    def _operations(self) -> int:
        return sum(client.operations for client in self._week.clients)

    def _errors(self) -> Counter[str]:
        clients = self._week.clients
        return Counter({f"{each.name} {kind}": n for each in clients for kind, n in each.errors.copy().items()})


def _described(alert: Alert) -> str:
    cleared = "never" if alert.cleared_after_s is None else f"{alert.cleared_after_s:.0f}"
    return f"{alert.name}: {alert.fired_after_s:.0f}, {cleared}"


def _table(header: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    cells = [list(map(str, row)) for row in (header, *rows)]
    widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
    cells.insert(1, ["-" * width for width in widths])
    return "\n".join(f"| {' | '.join(map(str.ljust, row, widths))} |" for row in cells)
