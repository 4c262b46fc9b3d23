"""Beanie: initialize the document models on each test's async database."""

from typing import Any

import pytest

beanie = pytest.importorskip("beanie")
pytest_asyncio = pytest.importorskip("pytest_asyncio")


class Order(beanie.Document):
    item: str


@pytest_asyncio.fixture(autouse=True)
async def _documents(async_mongo_db: Any) -> None:
    await beanie.init_beanie(database=async_mongo_db, document_models=[Order])


@pytest.mark.asyncio
async def test_an_order_is_saved() -> None:
    await Order(item="lamp").insert()
    found = await Order.find_one(Order.item == "lamp")
    assert found is not None
    assert await Order.count() == 1
