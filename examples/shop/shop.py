"""A small shop that places orders in transactions and follows them with a change stream."""

from __future__ import annotations

from collections.abc import Generator
from typing import Any

from pymongo import AsyncMongoClient, MongoClient
from pymongo.asynchronous.client_session import AsyncClientSession
from pymongo.client_session import ClientSession
from pymongo.database import Database


class SoldOutError(Exception):
    """The order exceeds the stock."""


def place_order(client: MongoClient[Any], item: str, count: int, database: str = "shop") -> Any:
    """Reduce the stock and record the order in one transaction. Return the order's `_id`."""
    shop = client[database]

    def work(session: ClientSession) -> Any:
        taken = shop.stock.update_one(
            {"_id": item, "count": {"$gte": count}}, {"$inc": {"count": -count}}, session=session
        )
        if not taken.modified_count:
            raise SoldOutError(item)
        return shop.orders.insert_one({"item": item, "count": count}, session=session).inserted_id

    with client.start_session() as session:
        return session.with_transaction(work)


async def place_order_async(client: AsyncMongoClient[Any], item: str, count: int) -> Any:
    """The async version of `place_order`."""
    shop = client.shop

    async def work(session: AsyncClientSession) -> Any:
        taken = await shop.stock.update_one(
            {"_id": item, "count": {"$gte": count}}, {"$inc": {"count": -count}}, session=session
        )
        if not taken.modified_count:
            raise SoldOutError(item)
        order = await shop.orders.insert_one({"item": item, "count": count}, session=session)
        return order.inserted_id

    async with client.start_session() as session:
        return await session.with_transaction(work)


def placed_orders(shop: Database[Any]) -> Generator[dict[str, Any]]:
    """Yield an empty dict once the stream is open, then every new order, across failovers."""
    with shop.orders.watch([{"$match": {"operationType": "insert"}}]) as stream:
        yield {}
        for event in stream:
            yield event["fullDocument"]
