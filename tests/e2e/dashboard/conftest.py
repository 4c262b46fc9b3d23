"""One browser and one dashboard for all tests of the page."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from pymongo import MongoClient
from pymongo.database import Database

from e2e.dashboard.dashboards import Dashboard
from e2e.dashboard.pages import Page
from support.browser import Browser
from support.servers import Server


@pytest.fixture(scope="session")
def browser() -> Iterator[Browser]:
    with Browser() as running:
        yield running
        assert running.does("return errors") == []


@pytest.fixture(scope="module")  # it polls the server for as long as it runs
def dashboard(server: Server) -> Iterator[Dashboard]:
    with Dashboard(server.uri) as running:
        yield running


@pytest.fixture
def db(server: Server) -> Iterator[Database[Any]]:
    """Provide the empty database `work`."""
    with MongoClient[Any](server.uri) as client:
        yield client.work
        client.drop_database("work")


@pytest.fixture
def page(browser: Browser, dashboard: Dashboard) -> Iterator[Page]:
    """Provide the page, opened with the edit token. No test may let markup become elements."""
    page = Page(browser, dashboard)
    page.visit(dashboard.edit_url)
    browser.waits_for(".cluster")
    yield page
    assert page.texts("body img:not([src='icon.svg'])") == []
    assert browser.does("return errors.splice(0)") == []
    browser.does("await page.evaluate(() => localStorage.clear()); await page.goto('about:blank')")
