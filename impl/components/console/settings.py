"""The section `console` of the configuration."""

from typing import Annotated, ClassVar

from impl.config.schema import Agreed
from impl.config.settings import ComponentSection


class ConsoleSettings(ComponentSection, frozen=True):
    """The web console (docs/operate/admin.md#the-console).

    All nodes must have the same setting. Otherwise, if they share one address, a stored page that one node serves
    without a sandbox could read the credentials of the console that another node serves.
    """

    KEY: ClassVar[str] = "console"
    IS_FOR_CLIENTS: ClassVar[bool] = True

    enabled: Annotated[bool, Agreed()] = True
    """Serve the web console, and make browsers run stored pages in a sandbox, away from the console's credentials."""
