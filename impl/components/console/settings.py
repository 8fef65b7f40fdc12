"""The section `console` of the configuration."""

from typing import Annotated, ClassVar

from impl.config.schema import Agreed
from impl.config.settings import ComponentSection


class ConsoleSettings(ComponentSection, frozen=True):
    """The web console (docs/operate/console.md).

    Nodes must agree: behind one address, a page that one serves without a sandbox could read the console of another.
    """

    KEY: ClassVar[str] = "console"
    IS_FOR_CLIENTS: ClassVar[bool] = True

    enabled: Annotated[bool, Agreed()] = True
    """Serve the console, and put stored pages into a sandbox."""
