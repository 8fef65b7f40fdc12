"""Wires the admin API of a running node."""

from impl.api.admin.api import DescriptionAdmin, admin_routes
from impl.api.http.routes import Route


def administration(*sections: object) -> tuple[Route, ...]:
    """The routes of the admin API, unguarded. `sections` are those that belong to other parts of the server."""
    return admin_routes((DescriptionAdmin(), *sections))
