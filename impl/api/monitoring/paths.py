"""The paths of health checks and metrics."""

from typing import Final

from impl.api.monitoring.health import LIVE, READY
from impl.api.monitoring.metrics import METRICS
from impl.api.native.api import HEALTH

MONITORING: Final = (HEALTH, LIVE, READY, METRICS)
"""The URL paths of health checks and metrics. Every port serves them, even when there are too many clients."""
