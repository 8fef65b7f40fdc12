"""A driver that uses the web console as a person would, through Playwright and Debian's Chromium.

If the environment variable `CONSOLE_SCREENSHOTS` names a directory, screenshots of each inspected page are saved there.
"""

import os
import shutil
import site
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from integration.support.packages import ROOT, need

WAIT_MS = 60_000
PLAIN_HOST = "storage.test"
"""A host name that the test browser resolves to 127.0.0.1, but does not treat as a secure context."""
OVERFLOWS = "[...document.querySelectorAll('body, .card, dialog')].some(box => box.scrollWidth > box.clientWidth)"
VIEWPORTS = {"phone": (390, 800, "light"), "dark": (1360, 860, "dark"), "desktop": (1360, 860, "light")}


@contextmanager
def chromium() -> Iterator[Any]:
    """Install Playwright if necessary, launch Chromium, and yield Playwright's browser object."""
    need("chromium")
    installed = subprocess.run([ROOT / "ci/clients/install", "browser"], capture_output=True, text=True, check=True)
    site.addsitedir(str(next(Path(installed.stdout.strip()).glob("browser/lib/*/site-packages"))))
    from playwright.sync_api import sync_playwright

    options = ["--no-proxy-server", "--disable-gpu", f"--host-resolver-rules=MAP {PLAIN_HOST} 127.0.0.1"]
    with (
        sync_playwright() as driver,
        driver.chromium.launch(executable_path=shutil.which("chromium"), args=options) as browser,
    ):
        yield browser


class Console:
    """A browser tab on the web console, which finds controls by role and label as a screen reader does.

    `origin` is the server's base URL. `errors` collects script errors, Content Security Policy violations and the
    findings of `inspect`.
    """

    def __init__(self, page: Any, origin: str) -> None:
        self.page = page
        self.origin = origin
        self.errors: list[str] = []
        page.set_default_timeout(WAIT_MS)
        page.on("pageerror", lambda error: self.errors.append(str(error)))
        page.on("console", lambda line: "Content Security Policy" in line.text and self.errors.append(line.text))

    @property
    def front(self) -> Any:
        """The locator of the topmost open dialog, or of the page's body if no dialog is open."""
        return self.page.locator("body, dialog[open]").last

    def sign_in(self, name: str, key: str = "AKIAROOT", secret: str | None = None) -> None:
        """Open the console page `name`, sign in with only the keyboard, and wait for the content or an error."""
        self.page.goto(f"{self.origin}/_console/{name}")
        for text, then in ((key, "Tab"), (secret or f"{key}-secret", "Enter")):
            self.page.keyboard.insert_text(text)
            self.page.keyboard.press(then)
        self.page.locator("#content:not([aria-busy]), #sign-in .error:not(:empty)").wait_for()

    def go(self, link: str) -> None:
        """Click the link with this name, and wait until the new page has loaded its content."""
        with self.page.expect_navigation():
            self.front.get_by_role("link", name=link, exact=True).first.click()
        self.page.locator("#content:not([aria-busy])").wait_for()

    def press(self, *buttons: str) -> None:
        for name in buttons:
            self.front.get_by_role("button", name=name, exact=True).first.click()

    def submit(self, button: str, **fields: str) -> None:
        """Press a button, fill in and submit the form that it opens, and wait until the form has closed.

        `fields` maps the label of each input to its value.
        """
        self.press(button)
        form = self.page.locator("dialog form")
        for label, value in fields.items():
            field = form.get_by_label(label).first
            field.select_option(label=value) if field.evaluate("field => !!field.options") else field.fill(value)
        form.locator("button.primary, button.danger").click()
        form.wait_for(state="detached")

    def sees(self, text: str) -> None:
        """Wait until `text` is visible in the topmost dialog, or on the page if no dialog is open."""
        self.front.get_by_text(text).locator("visible=true").first.wait_for()

    def inspect(self, name: str) -> None:
        """Check the page for horizontal overflow and accessibility violations, and add any to `errors`.

        The checks cover a phone and a desktop, and the light and dark themes. Accessibility is checked with axe. `name`
        labels the findings and the screenshots.
        """
        from axe_playwright_python.sync_playwright import Axe

        self.page.evaluate(Axe().axe_script)
        for viewport, (width, height, scheme) in VIEWPORTS.items():
            self.page.set_viewport_size({"width": width, "height": height})
            self.page.emulate_media(color_scheme=scheme)
            if directory := os.environ.get("CONSOLE_SCREENSHOTS"):
                self.page.screenshot(path=Path(directory, f"{name}-{viewport}.png"), caret="initial")
            if self.page.evaluate(OVERFLOWS):
                self.errors.append(f"{name}, {viewport}: too wide")
            if viewport != "desktop":
                found = self.page.evaluate("axe.run({preload: false}).then(result => result.violations)")
                self.errors += [f"{name}, {viewport}: {each['id']} {each['nodes'][0]['html']}" for each in found]
