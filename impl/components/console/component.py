"""Plugs the web console into a server."""

from collections.abc import Sequence
from typing import Final

from impl.api.admin.middleware import ResponseFilter
from impl.components.console.api import PREFIX, ConsoleApi
from impl.components.console.sandbox import sandboxed
from impl.components.console.settings import ConsoleSettings
from impl.components.interface import Component, Host, RunningComponent
from impl.config.settings import Settings


class ConsoleComponent(Component):
    """The component that serves the web console, and sandboxes stored pages to protect the console's credentials."""

    settings_sections = (ConsoleSettings,)

    def build(self, host: Host) -> RunningComponent:
        if not host.settings.of(ConsoleSettings).enabled:
            return RunningComponent()
        return RunningComponent(public_routes=ConsoleApi(host.settings.s3.region, host.clock, host.random).routes())

    def response_filters(self, settings: Settings) -> Sequence[ResponseFilter]:
        return [sandboxed] if settings.of(ConsoleSettings).enabled else []

    def greeting(self, settings: Settings, url: str) -> Sequence[str]:
        return [f"Its console is at {url}{PREFIX}"] if settings.of(ConsoleSettings).enabled else []


COMPONENT: Final = ConsoleComponent()
