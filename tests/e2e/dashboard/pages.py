"""A user's actions on the dashboard page."""

from __future__ import annotations

import base64
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

from e2e.dashboard.dashboards import Dashboard
from support.browser import Browser

MARKUP = "<img src=x onerror=alert('evil')>"
_LOADED = ".result:not([aria-busy]) > *"
_DROP = """
const dataTransfer = await page.evaluateHandle(([name, content]) => {
  const transfer = new DataTransfer();
  transfer.items.add(new File([Uint8Array.from(atob(content), (c) => c.charCodeAt(0))], name));
  return transfer;
}, value);
await page.dispatchEvent('.data', 'dragover', {dataTransfer});
await page.dispatchEvent('.data', 'drop', {dataTransfer});
"""
_HOLD_REPLY = """
const [held, released] = [Promise.withResolvers(), Promise.withResolvers()];
page.heldReply = {outcome: held.promise, release: released.resolve};
setTimeout(held.resolve, 60000, 'not called').unref();
await page.route(value, (route) => route.fetch().then(async (response) => {
  held.resolve('held');
  await released.promise;
  await route.fulfill({response});
}).catch((error) => errors.push(String(error))), {times: 1});
"""
_DOWNLOAD = """
const started = page.waitForEvent('download');
await page.click(value[0]);
const download = await started;
await download.saveAs(`${value[1]}/${download.suggestedFilename()}`);
"""


class Page:
    def __init__(self, browser: Browser, dashboard: Dashboard) -> None:
        self.browser = browser
        self.dashboard = dashboard
        self.wait = browser.waits_for
        self.text = browser.text

    def visit(self, url: str) -> None:
        self.browser.does("await page.goto(value)", url)

    def go(self, path: str, selector: str) -> None:
        self.visit(f"{self.dashboard.url}#/{path}")
        self.wait(selector)

    def open(self, collection: str, tab: str = "documents", **parameters: str) -> None:
        """Open a tab of a collection in the database `work`, and wait until it has loaded."""
        self.browser.does("await page.evaluate(() => document.querySelector('.result')?.remove())")
        self.visit(f"{self.dashboard.url}#/data")
        self.wait(".drop-hint")
        path = f"work/{quote(collection, safe='')}/{tab}"
        self.visit(f"{self.dashboard.url}#/data/{path}?{urlencode(parameters)}")
        self.wait(_LOADED)

    def click(self, selector: str) -> None:
        self.browser.does("await page.locator(value).first().click()", selector)

    def press(self, name: str) -> None:
        """Click the first button with this exact name."""
        code = "await page.getByRole('button', {name: value, exact: true}).first().click()"
        self.browser.does(code, name)

    def fill(self, name: str, text: str) -> None:
        self.browser.does(
            "await page.locator(`[name=${value[0]}]`).last().fill(value[1])", [name, text]
        )

    def type(self, text: str) -> None:
        self.browser.does("await page.keyboard.type(value)", text)

    def keys(self, *names: str) -> None:
        self.browser.does("for (const name of value) await page.keyboard.press(name)", names)

    def resize(self, width: int) -> None:
        self.browser.does("await page.setViewportSize({width: value, height: 800})", width)

    def download(self, selector: str, directory: Path) -> None:
        """Click an element, and save the file that it downloads."""
        self.browser.does(_DOWNLOAD, [selector, str(directory)])

    def value(self, name: str) -> str:
        return str(self.browser.does("return page.inputValue(`[name=${value}]`)", name))

    def choose(self, name: str, label: str) -> None:
        code = "await page.selectOption(`[name=${value[0]}]`, {label: value[1]})"
        self.browser.does(code, [name, label])
        self.wait(_LOADED)

    def run(self, query: str) -> None:
        self.fill("query", query)
        self.press("Run")
        self.wait(_LOADED)

    def confirm(self, *, error: str = "") -> None:
        """Submit the open dialog, and wait until it closes or shows `error`."""
        self.click("dialog [name=confirm]")
        if error:
            self.wait(f"dialog .error:has-text({error!r})")
        else:
            self.browser.does("await page.locator('dialog').waitFor({state: 'detached'})")
            self.wait(f"{_LOADED}, .listing")

    def declare(self, types: dict[str, str]) -> None:
        """Enter column types in the import dialog, and wait for the preview of each."""
        for name, type_name in types.items():
            self.fill(f"'columnType.{name}'", type_name)
            self.click("dialog h2")
            self.wait(f".preview:not([aria-busy]) .detected:has-text('{type_name}: {name}')")

    def upload(self, name: str, content: bytes, content_type: str = "text/plain") -> None:
        """Open the dialog that uploads a file to GridFS, and choose the file."""
        self.press("Upload file")
        code = (
            "await page.setInputFiles('dialog [type=file]', "
            "{name: value[0], mimeType: value[2], buffer: Buffer.from(value[1], 'base64')})"
        )
        self.browser.does(code, [name, base64.b64encode(content).decode(), content_type])

    def log_in(self, user: str) -> None:
        self.visit(f"{self.dashboard.url}#/data")
        self.fill("user", user)
        self.fill("password", "secret")
        self.press("Log in")
        self.wait(".drop-hint")

    @contextmanager
    def holding_reply(self, call: str) -> Iterator[Callable[[], None]]:
        """Delay the reply to the next such API call until the block ends.

        Yields a function that waits until the server has answered the call.
        """

        def wait_for_answer() -> None:
            assert self.browser.does("return page.heldReply.outcome") == "held"

        self.browser.does(_HOLD_REPLY, f"{self.dashboard.url}api/{call}")
        try:
            yield wait_for_answer
        finally:
            self.browser.does("page.heldReply.release()")

    def log_out(self) -> None:
        self.press("Log out")
        self.wait("#login")  # logging out reloads the page

    def drop(self, name: str, content: bytes) -> None:
        self.browser.does(_DROP, [name, base64.b64encode(content).decode()])

    def texts(self, selector: str) -> list[str]:
        return list(self.browser.does("return page.locator(value).allTextContents()", selector))

    def rows(self, selector: str) -> list[list[str]]:
        """Return the cells of a table's body, without the buttons."""
        cells = "[...row.querySelectorAll('td:not(.pinned)')].map((cell) => cell.textContent)"
        return self.each(f"{selector} tbody tr", cells, "row")

    def each(self, selector: str, expression: str, name: str = "node") -> list[Any]:
        """Evaluate a JavaScript expression for each matching element."""
        code = f"return page.locator(value).evaluateAll((all) => all.map(({name}) => {expression}))"
        return list(self.browser.does(code, selector))


def editor_of(page: Page, dashboard: Dashboard) -> Page:
    """Return the same browser's page of another dashboard, opened with its edit token."""
    other = Page(page.browser, dashboard)
    other.visit(dashboard.edit_url)
    other.wait(".cluster")
    return other
