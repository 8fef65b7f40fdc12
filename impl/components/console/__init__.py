"""The console, under /_console (docs/operate/console.md). Its pages hold no data and no privilege.

The scripts in `static` fill them, by requests to the other APIs that the browser signs with the user's own key.
"""
