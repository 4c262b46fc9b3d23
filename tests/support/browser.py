"""Headless Chromium for tests of web pages. The tests are skipped if it is not installed."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from pathlib import Path
from typing import Any, Self

import pytest

ROOT = Path(__file__).resolve().parents[2]
_NAMES = ("chromium", "chromium-browser", "google-chrome", "google-chrome-stable")


def chromium() -> str:
    """Return the path of the browser, or skip the test."""
    if shutil.which("node") is None or not (ROOT / "node_modules/playwright-core").is_dir():
        pytest.skip("Node or playwright-core is missing (tests/tools.sh installs it)")
    named = os.environ.get("CHROMIUM")
    found = next(filter(None, map(shutil.which, [named] if named else _NAMES)), None)
    if found is None:
        pytest.skip("no Chromium found: install it, or set CHROMIUM to its path")
    return found


class Browser:
    """One browser page, controlled through Playwright."""

    def __init__(self) -> None:
        self._process = subprocess.Popen(
            ["node", str(ROOT / "tests/support/browser.mjs"), chromium()],
            text=True,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )

    def does(self, code: str, value: Any = None) -> Any:
        """Run `code` as an async JavaScript function of `page`, `context`, `errors` and `value`."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(json.dumps({"code": code, "value": value}) + "\n")
        self._process.stdin.flush()
        reply = json.loads(self._process.stdout.readline())
        assert "error" not in reply, reply["error"]
        return reply.get("result")

    def text(self, selector: str) -> str:
        """Return the visible text of the first matching element."""
        return str(self.does("return page.locator(value).first().innerText()", selector))

    def waits_for(self, selector: str) -> None:
        """Wait until a matching element exists."""
        self.does("await page.locator(value).first().waitFor()", selector)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.communicate()
