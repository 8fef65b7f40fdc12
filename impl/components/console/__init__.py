"""The web console, which is served under /_console (docs/operate/admin.md#the-console).

The console's pages contain no data and have no privileges. The scripts in `static` fill them by sending requests to the
other APIs, which the browser signs with the user's own key.
"""
