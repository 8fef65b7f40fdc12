"""`amberio openapi`: the description of the admin API."""

from impl.cli.declaring import command, group
from impl.cli.output import print_json
from impl.cli.session import Session

app = group()


@command(app, "openapi > openapi.json")
def openapi(session: Session) -> None:
    """Print the OpenAPI document of the admin API."""
    print_json(session.admin("GET", "/openapi.json"))
